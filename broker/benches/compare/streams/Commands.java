import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.Map;

/** Answers each line of JSON on stdin with a line on stdout, as `Service` in `comparison/queries.py` expects. */
final class Commands {
    interface Handler {
        Map<String, ?> answer(String command, JsonNode request) throws Exception;
    }

    private Commands() {}

    static void serve(Handler handler) throws IOException {
        ObjectMapper mapper = new ObjectMapper();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            JsonNode request = mapper.readTree(line);
            Map<String, ?> answer;
            try {
                answer = handler.answer(request.path("command").asText(), request);
            } catch (Exception error) {
                error.printStackTrace();
                answer = Map.of("error", error.toString());
            }
            System.out.println(mapper.writeValueAsString(answer));
        }
        // The threads of Kafka's clients would keep the JVM alive.
        System.exit(0);
    }
}
