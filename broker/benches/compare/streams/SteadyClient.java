import com.fasterxml.jackson.databind.JsonNode;
import java.io.IOException;
import java.util.Map;

/** Runs one steady load after the other, on the commands of `comparison/workloads/steady.py`. */
public final class SteadyClient {
    private SteadyLoad load;

    private SteadyClient() {}

    public static void main(String[] args) throws IOException {
        Commands.serve(new SteadyClient()::answer);
    }

    private Map<String, ?> answer(String command, JsonNode request) throws Exception {
        switch (command) {
            case "prime" -> {
                load = new SteadyLoad(request);
                load.prime();
            }
            case "start" -> load.start(request.path("rate").asInt());
            case "lead-in" -> {
                return Map.of("has_caught_up", load.leadIn(request.path("seconds").asLong() * 1000));
            }
            case "finish" -> {
                return load.finish();
            }
            case "close" -> {
                if (load != null) {
                    load.close();
                    load = null;
                }
            }
            default -> throw new IllegalArgumentException("there is no command " + command);
        }
        return Map.of();
    }
}
