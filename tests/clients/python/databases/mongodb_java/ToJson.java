import java.io.PrintWriter;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HexFormat;
import org.bson.RawBsonDocument;
import org.bson.json.JsonMode;
import org.bson.json.JsonWriterSettings;

/** Turns each line "MODE HEX" of a file into the JSON of that BSON. The mode DEFAULT has spaces after commas. */
public final class ToJson {
    public static void main(String[] args) throws Exception {
        try (PrintWriter out = new PrintWriter(args[1], StandardCharsets.UTF_8)) {
            for (String line : Files.readAllLines(Path.of(args[0]))) {
                String[] parts = line.split(" ");
                RawBsonDocument document = new RawBsonDocument(HexFormat.of().parseHex(parts[1]));
                out.println(parts[0].equals("DEFAULT") ? document.toJson() : document.toJson(compact(parts[0])));
            }
        }
    }

    private static JsonWriterSettings compact(String mode) {
        JsonWriterSettings.Builder settings = JsonWriterSettings.builder().outputMode(JsonMode.valueOf(mode));
        return settings.indent(true).indentCharacters("").newLineCharacters("").build();
    }
}
