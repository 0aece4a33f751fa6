import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.SerializationFeature;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HexFormat;
import java.util.Map;
import java.util.function.UnaryOperator;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.SchemaAndValue;
import org.apache.kafka.connect.errors.DataException;
import org.apache.kafka.connect.json.JsonConverter;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.storage.SimpleHeaderConverter;
import org.apache.kafka.connect.transforms.Transformation;
import org.apache.kafka.connect.transforms.predicates.Predicate;

/**
 * Runs records through transforms of Kafka Connect. Each line of the file in the argument has "records" in the form of `millrace plugin test`, and the
 * config of a "transform" with its "type". Without a transform, the records are the results of a plugin, and are only described in the same way.
 * With "schemas", keys and values have schemas, which are part of their descriptions. Prints a line for each record: "failed", "dropped", or its parts;
 * for a record with a "topic", its new topic.
 */
public class Transform {
    static final String PACKAGE = "org.apache.kafka.connect.transforms.";
    static final ObjectMapper JSON = new ObjectMapper().enable(SerializationFeature.ORDER_MAP_ENTRIES_BY_KEYS);
    static final JsonConverter PLAIN = converter(false), WITH_SCHEMAS = converter(true);

    public static void main(String[] arguments) throws Exception {
        for (String line : Files.readAllLines(Path.of(arguments[0]))) {
            JsonNode task = JSON.readTree(line), config = task.path("transform");
            var transform = config.isMissingNode() ? null : transform(config);
            var format = task.path("schemas").asBoolean() ? WITH_SCHEMAS : PLAIN;
            var converter = config.path("type").asText().startsWith("io.debezium") ? WITH_SCHEMAS : format;
            for (JsonNode record : task.get("records")) {
                String result = record.has("rejected") ? "failed" : record.has("dropped") ? "dropped" : run(transform, converter, format, record);
                System.out.write((result + "\n").getBytes(StandardCharsets.UTF_8));
            }
        }
        System.out.flush();
    }

    static JsonConverter converter(boolean hasSchemas) {
        var converter = new JsonConverter();
        converter.configure(Map.of("schemas.enable", hasSchemas), false);
        return converter;
    }

    @SuppressWarnings("unchecked")
    static UnaryOperator<SourceRecord> transform(JsonNode node) throws Exception {
        Map<String, String> config = JSON.convertValue(node, Map.class);
        config.values().removeIf(String::isEmpty);
        String type = config.remove("type"), condition = config.remove("predicate");
        var transform = (Transformation<SourceRecord>) Class.forName(type.contains(".") ? type : PACKAGE + type).getConstructor().newInstance();
        transform.configure(config);
        if (condition == null) return transform::apply;
        var predicate = (Predicate<SourceRecord>) Class.forName(PACKAGE + "predicates." + condition).getConstructor().newInstance();
        predicate.configure(config);
        return record -> predicate.test(record) ? transform.apply(record) : record;
    }

    static String run(UnaryOperator<SourceRecord> transform, JsonConverter converter, JsonConverter format, JsonNode input) throws IOException {
        if (input.has("fault")) throw new IllegalStateException(input.toString());
        SourceRecord record;
        try {
            SchemaAndValue key = format.toConnectData("t", bytes(input.path("key"))), value = converter.toConnectData("t", bytes(input.path("value")));
            record = new SourceRecord(null, null, input.path("topic").asText("t"), 0, key.schema(), key.value(), value.schema(), value.value(), input.get("timestamp").asLong());
            for (JsonNode header : input.path("headers")) record.headers().addString(header.get("key").asText(), header.get("value").textValue());
            if (transform != null) record = transform.apply(record);
        } catch (DataException error) {
            return transform != null ? "failed" : "stored, but not JSON";
        }
        if (record == null) return "dropped";
        if (input.has("topic")) return record.topic();
        var parts = new StringBuilder("key " + describe(format, record.keySchema(), record.key()));
        parts.append(", value " + describe(format, record.valueSchema(), record.value()));
        for (var header : record.headers()) {
            byte[] bytes = new SimpleHeaderConverter().fromConnectHeader("t", header.key(), header.schema(), header.value());
            parts.append(", " + header.key() + " " + JSON.writeValueAsString(bytes == null ? null : new String(bytes, StandardCharsets.UTF_8)));
        }
        return parts.toString();
    }

    static byte[] bytes(JsonNode part) {
        if (part.has("hex")) return HexFormat.of().parseHex(part.get("hex").asText());
        return part.isTextual() ? part.asText().getBytes(StandardCharsets.UTF_8) : null;
    }

    /** Returns the JSON that Connect writes, with sorted names. A long text without a schema is cut, and gets its hash. */
    static String describe(JsonConverter format, Schema schema, Object value) throws IOException {
        if (value == null) return "null";
        Object json = JSON.readValue(format.fromConnectData("t", schema, value), Object.class);
        // Some transforms forget that the whole value is optional, which says nothing about one that is there.
        if (format == WITH_SCHEMAS && ((Map<?, ?>) json).get("schema") instanceof Map<?, ?> outermost) outermost.remove("optional");
        String text = JSON.writeValueAsString(json);
        return format == PLAIN && text.length() > 300 ? text.substring(0, 100) + "... " + text.hashCode() : text;
    }
}
