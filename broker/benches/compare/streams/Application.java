import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.time.Duration;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serde;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.JoinWindows;
import org.apache.kafka.streams.kstream.KStream;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.kstream.StreamJoined;

/**
 * The pipelines of `comparison/workloads/pipelines.py` in Kafka Streams, exactly once and otherwise with default
 * settings. The arguments are the workload, the bootstrap address and the state directory.
 */
public final class Application {
    private static final ObjectMapper MAPPER = new ObjectMapper();
    static final Serde<String> KEY = Serdes.String();
    static final Serde<JsonNode> JSON =
            Serdes.serdeFrom((topic, value) -> write(value), (topic, bytes) -> read(bytes));

    private Application() {}

    public static void main(String[] args) {
        StreamsBuilder builder = new StreamsBuilder();
        pipeline(args[0], builder).to("results", Produced.with(KEY, JSON));
        start(builder, config(args[0], args[1], args[2]));
    }

    static Properties config(String applicationId, String bootstrap, String stateDirectory) {
        Properties config = new Properties();
        config.put(StreamsConfig.APPLICATION_ID_CONFIG, applicationId);
        config.put(StreamsConfig.BOOTSTRAP_SERVERS_CONFIG, bootstrap);
        config.put(StreamsConfig.STATE_DIR_CONFIG, stateDirectory);
        config.put(StreamsConfig.PROCESSING_GUARANTEE_CONFIG, StreamsConfig.EXACTLY_ONCE_V2);
        return config;
    }

    static KafkaStreams start(StreamsBuilder builder, Properties config) {
        KafkaStreams streams = new KafkaStreams(builder.build(), config);
        streams.setUncaughtExceptionHandler(error -> {
            error.printStackTrace();
            return StreamThreadExceptionResponse.SHUTDOWN_CLIENT;
        });
        streams.start();
        return streams;
    }

    private static KStream<String, JsonNode> pipeline(String workload, StreamsBuilder builder) {
        Consumed<String, JsonNode> json = Consumed.with(KEY, JSON);
        return switch (workload) {
            case "chain" -> builder.stream("orders", json)
                    .filter((key, order) -> order.path("region").asText().equals("eu"))
                    .mapValues(order -> ((ObjectNode) order).put("email", "***"))
                    .mapValues(order -> order.without("note"));
            case "interval-join" -> builder.stream("orders", json)
                    .join(
                            builder.stream("payments", json),
                            Application::pair,
                            JoinWindows.ofTimeDifferenceAndGrace(Duration.ofSeconds(10), Duration.ofSeconds(5)),
                            StreamJoined.with(KEY, JSON, JSON));
            case "foreign-key-join" -> builder.table("orders", json)
                    .join(builder.table("customers", json), order -> order.path("customer").asText(), Application::pair)
                    .toStream();
            default -> throw new IllegalArgumentException("there is no workload " + workload);
        };
    }

    private static JsonNode pair(JsonNode left, JsonNode right) {
        return MAPPER.createObjectNode().<ObjectNode>set("left", left).set("right", right);
    }

    private static byte[] write(JsonNode value) {
        try {
            return value == null ? null : MAPPER.writeValueAsBytes(value);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    private static JsonNode read(byte[] bytes) {
        try {
            return bytes == null ? null : MAPPER.readTree(bytes);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
