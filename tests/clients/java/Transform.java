import com.fasterxml.jackson.databind.ObjectMapper;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.Map;
import org.apache.kafka.connect.json.JsonConverter;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.storage.SimpleHeaderConverter;
import org.apache.kafka.connect.transforms.Transformation;

/**
 * Runs values through transforms of Kafka Connect. The first argument is a JSON list of values, each further one the config of a transform
 * with its "type". Prints a line for each transform and value.
 */
public class Transform {
    @SuppressWarnings("unchecked")
    public static void main(String[] arguments) throws Exception {
        var json = new ObjectMapper();
        var converter = new JsonConverter();
        converter.configure(Map.of("schemas.enable", "false"), false);
        for (int i = 1; i < arguments.length; i++) {
            Map<String, String> config = json.readValue(arguments[i], Map.class);
            var type = Class.forName("org.apache.kafka.connect.transforms." + config.remove("type"));
            var transform = (Transformation<SourceRecord>) type.getConstructor().newInstance();
            transform.configure(config);
            for (String text : json.readValue(arguments[0], String[].class)) {
                Object value = converter.toConnectData("t", text.getBytes(StandardCharsets.UTF_8)).value();
                var record = new SourceRecord(null, null, "t", 0, null, null, null, value, 1700000000000L);
                record.headers().addString("source", "web").addString("trace", "x");
                record = transform.apply(record);
                var headers = new ArrayList<Map<String, String>>();
                for (var header : record.headers()) {
                    byte[] bytes = new SimpleHeaderConverter().fromConnectHeader("t", header.key(), header.schema(), header.value());
                    headers.add(Map.of("key", header.key(), "value", new String(bytes, StandardCharsets.UTF_8)));
                }
                var result = new HashMap<String, Object>(Map.of("headers", headers));
                result.put("value", record.value());
                result.put("key", record.key());
                System.out.write(json.writeValueAsBytes(result));
                System.out.println();
            }
        }
    }
}
