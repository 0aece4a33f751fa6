import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.JsonNodeFactory;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.producer.ProducerConfig;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.KeyValue;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.JoinWindows;
import org.apache.kafka.streams.kstream.KStream;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.kstream.StreamJoined;
import org.apache.kafka.streams.kstream.Suppressed;
import org.apache.kafka.streams.kstream.TimeWindows;
import org.apache.kafka.streams.kstream.Windowed;

/**
 * The queries of `comparison/workloads/steady.py` in Kafka Streams. One JVM runs them one after the other, so that it
 * stays warm. The arguments are the bootstrap address and the state directory.
 */
public final class SteadyApplication {
    private static final Duration START_TIMEOUT = Duration.ofMinutes(3);
    private static final Duration STOP_TIMEOUT = Duration.ofMinutes(2);
    private static final Duration JOIN_DISTANCE = Duration.ofSeconds(2);

    /**
     * Under overload, Streams lets its two inputs drift apart by seconds, and would drop pairs with a short grace
     * period. It deletes the state of a join in segments of at least a minute, so the longer period adds no work.
     */
    private static final Duration JOIN_GRACE = Duration.ofMinutes(1);

    /** After the default of 10 s, an overloaded application would lose its transaction and restore all its states. */
    private static final int TRANSACTION_TIMEOUT_MS = 300_000;

    private final String bootstrap;
    private final String stateDirectory;
    private KafkaStreams streams;

    private SteadyApplication(String bootstrap, String stateDirectory) {
        this.bootstrap = bootstrap;
        this.stateDirectory = stateDirectory;
    }

    public static void main(String[] args) throws IOException {
        Commands.serve(new SteadyApplication(args[0], args[1])::answer);
    }

    private Map<String, ?> answer(String command, JsonNode request) throws Exception {
        String prefix = request.path("prefix").asText();
        switch (command) {
            case "start" -> start(request.path("job").asText(), prefix, request.path("commit_ms"));
            case "check" -> requireAlive();
            case "stop" -> stop(prefix);
            default -> throw new IllegalArgumentException("there is no command " + command);
        }
        return Map.of();
    }

    private static String applicationId(String prefix) {
        return prefix + "application";
    }

    /** Returns when all tasks are running. */
    private void start(String job, String prefix, JsonNode commitMs) throws InterruptedException {
        StreamsBuilder builder = new StreamsBuilder();
        query(job, prefix, builder).to(prefix + "results", Produced.with(Application.KEY, Application.JSON));
        Properties config = Application.config(applicationId(prefix), bootstrap, stateDirectory);
        config.put(StreamsConfig.producerPrefix(ProducerConfig.TRANSACTION_TIMEOUT_CONFIG), TRANSACTION_TIMEOUT_MS);
        if (commitMs.isInt()) {
            config.put(StreamsConfig.COMMIT_INTERVAL_MS_CONFIG, commitMs.asInt());
        }
        streams = Application.start(builder, config);
        Instant deadline = Instant.now().plus(START_TIMEOUT);
        while (streams.state() != KafkaStreams.State.RUNNING) {
            requireAlive();
            if (Instant.now().isAfter(deadline)) {
                throw new IllegalStateException("the application did not start, and is in state " + streams.state());
            }
            Thread.sleep(20);
        }
    }

    private void requireAlive() {
        if (streams != null && !streams.state().isRunningOrRebalancing()) {
            throw new IllegalStateException("the application has failed, and is in state " + streams.state());
        }
    }

    /** Ends the application, and deletes its state and its internal topics. */
    private void stop(String prefix) throws Exception {
        if (streams == null) {
            return;
        }
        if (!streams.close(STOP_TIMEOUT)) {
            throw new IllegalStateException("the application did not stop within " + STOP_TIMEOUT);
        }
        streams.cleanUp();
        streams = null;
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", bootstrap))) {
            var topics = admin.listTopics().names().get();
            var internal = topics.stream().filter(topic -> topic.startsWith(applicationId(prefix))).toList();
            admin.deleteTopics(internal).all().get();
        }
    }

    private static KStream<String, JsonNode> query(String job, String prefix, StreamsBuilder builder) {
        Consumed<String, JsonNode> json = Consumed.with(Application.KEY, Application.JSON);
        Grouped<String, JsonNode> grouped = Grouped.with(Application.KEY, Application.JSON);
        KStream<String, JsonNode> orders = builder.stream(prefix + "orders", json);
        return switch (job) {
            case "filter" -> orders.filter((key, order) -> order.path("n").asInt() % 2 == 0);
            case "group" -> orders.groupBy((key, order) -> order.path("region").asText(), grouped)
                    .count()
                    .toStream()
                    .mapValues(SteadyApplication::total);
            case "window" -> orders.groupByKey(grouped)
                    .windowedBy(TimeWindows.ofSizeAndGrace(
                            Duration.ofMillis(SteadyLoad.WINDOW_MS), Duration.ofMillis(SteadyLoad.WINDOW_GRACE_MS)))
                    .count()
                    .suppress(Suppressed.untilWindowCloses(Suppressed.BufferConfig.unbounded()))
                    .toStream()
                    .map(SteadyApplication::totalOfWindow);
            case "join" -> orders.join(
                    builder.stream(prefix + "payments", json),
                    (order, payment) -> order.<ObjectNode>deepCopy().set("payment", payment.path("n")),
                    JoinWindows.ofTimeDifferenceAndGrace(JOIN_DISTANCE, JOIN_GRACE),
                    StreamJoined.with(Application.KEY, Application.JSON, Application.JSON));
            default -> throw new IllegalArgumentException("there is no job " + job);
        };
    }

    private static ObjectNode total(String region, long count) {
        return JsonNodeFactory.instance.objectNode().put("region", region).put("n", count);
    }

    private static KeyValue<String, JsonNode> totalOfWindow(Windowed<String> region, long count) {
        String start = region.window().startTime().toString();
        return KeyValue.pair(region.key(), total(region.key(), count).put("window_start", start));
    }
}
