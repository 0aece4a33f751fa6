import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.MessageDigest;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.TreeMap;
import java.util.concurrent.atomic.AtomicReference;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Writes the input of queries and reads their results. The argument is the bootstrap address. Each line of stdin is a
 * request in JSON, and gets a line of JSON as its answer.
 */
public final class Client {
    private static final ObjectMapper MAPPER =
            new ObjectMapper().enable(DeserializationFeature.USE_BIG_DECIMAL_FOR_FLOATS);
    /** A timestamp. The group lacks the zeros at the end of its fraction. */
    private static final Pattern TIME = Pattern.compile("([\\d-]{10}T[\\d:]{8}(?:\\.\\d*[1-9])?)\\.?0*");
    /** The largest result that is saved, so that a difference can be studied. */
    private static final int SAVED_ROWS = 50_000;

    private final String bootstrap;
    private final KafkaConsumer<String, String> consumer;

    private Client(String bootstrap) {
        this.bootstrap = bootstrap;
        Map<String, Object> config = Map.of(
                "bootstrap.servers", bootstrap,
                "isolation.level", "read_committed",
                "allow.auto.create.topics", false,
                "fetch.max.wait.ms", 50);
        consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
    }

    public static void main(String[] args) throws Exception {
        Client client = new Client(args[0]);
        for (Scanner lines = new Scanner(System.in); lines.hasNextLine(); ) {
            System.out.println(MAPPER.writeValueAsString(client.answer(MAPPER.readTree(lines.nextLine()))));
        }
    }

    private Map<String, Object> answer(JsonNode request) throws Exception {
        if (request.has("fill")) {
            fill(request.get("fill").asText(), request.get("count").asInt(), request.get("seed").asLong());
            return Map.of();
        }
        if (request.has("end")) {
            return Map.of("offsets", ends(request.get("end").asText()).values().stream().reduce(0L, Long::sum));
        }
        List<String> rows = read(request.get("read").asText(), request.path("is_updating").asBoolean());
        if (request.path("has_windows").asBoolean()) {
            // Flink closes the windows of the last records, too, because its input ends.
            rows.removeIf(row -> row.contains(Events.LAST_DAY));
        }
        return summarize(rows, request.path("column").textValue(), request.path("file").textValue());
    }

    private void fill(String kind, int count, long seed) throws Exception {
        Map<String, Object> config = Map.of("bootstrap.servers", bootstrap, "linger.ms", 1000, "batch.size", 64 << 10);
        AtomicReference<Exception> failure = new AtomicReference<>();
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            var events = new Events(seed, it -> producer.send(it, (sent, error) -> failure.compareAndSet(null, error)));
            if (kind.equals("clicks")) {
                events.clicks(count);
            } else {
                events.nexmark(count);
            }
        }
        if (failure.get() != null) {
            throw failure.get();
        }
    }

    /** Returns the offsets up to which the partitions of a topic are committed. */
    private Map<TopicPartition, Long> ends(String topic) {
        return consumer.endOffsets(List.of(new TopicPartition(topic, 0), new TopicPartition(topic, 1)));
    }

    /** Returns the values that are committed now, or of an updating result the last one of each key. */
    private List<String> read(String topic, boolean isUpdating) {
        Map<TopicPartition, Long> ends = ends(topic);
        List<String> rows = new ArrayList<>();
        Map<String, String> table = new HashMap<>();
        consumer.assign(ends.keySet());
        consumer.seekToBeginning(ends.keySet());
        while (ends.entrySet().stream().anyMatch(end -> consumer.position(end.getKey()) < end.getValue())) {
            for (var record : consumer.poll(Duration.ofMillis(100))) {
                if (record.offset() >= ends.get(new TopicPartition(topic, record.partition()))) {
                    throw new IllegalStateException(topic + " has grown after the end of its measurement");
                } else if (isUpdating) {
                    table.compute(record.key(), (key, earlier) -> record.value());
                } else {
                    rows.add(String.valueOf(record.value()));
                }
            }
        }
        consumer.unsubscribe();
        rows.addAll(table.values());
        return rows;
    }

    /** Returns the number of rows, and a digest that does not depend on their order. Column and file may be null. */
    private static Map<String, Object> summarize(List<String> rows, String column, String file) throws Exception {
        MessageDigest hash = MessageDigest.getInstance("SHA-256");
        long sum = 0;
        for (int at = 0; at < rows.size(); at++) {
            rows.set(at, canonical(rows.get(at), column));
            sum += ByteBuffer.wrap(hash.digest(rows.get(at).getBytes(StandardCharsets.UTF_8))).getLong();
        }
        if (file != null && rows.size() <= SAVED_ROWS) {
            Files.write(Path.of(file), rows.stream().sorted().toList());
        }
        return Map.of("rows", rows.size(), "digest", Long.toHexString(sum));
    }

    /** Returns a row, or one column of it, with sorted names and one spelling of each number and time. */
    private static String canonical(String row, String column) throws IOException {
        Map<String, String> columns = new TreeMap<>();
        for (var field : MAPPER.readTree(row).properties()) {
            JsonNode value = field.getValue();
            String text = value.isNumber() ? value.decimalValue().stripTrailingZeros().toPlainString() : value.asText();
            if (value.isTextual()) {
                Matcher time = TIME.matcher(text);
                text = '"' + (time.matches() ? time.group(1) : text) + '"';
            }
            columns.put(field.getKey(), text);
        }
        return column == null ? columns.toString() : columns.get(column);
    }
}
