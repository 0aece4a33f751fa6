import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.google.protobuf.DescriptorProtos.FileDescriptorSet;
import com.google.protobuf.Descriptors.Descriptor;
import com.google.protobuf.Descriptors.FileDescriptor;
import com.google.protobuf.DynamicMessage;
import com.google.protobuf.Message;
import com.google.protobuf.util.JsonFormat;
import io.apicurio.registry.resolver.client.RegistryArtifactReference;
import io.apicurio.registry.serde.avro.AvroKafkaDeserializer;
import io.apicurio.registry.serde.avro.AvroKafkaSerializer;
import io.apicurio.registry.serde.jsonschema.JsonSchemaKafkaDeserializer;
import io.apicurio.registry.serde.jsonschema.JsonSchemaKafkaSerializer;
import io.apicurio.registry.serde.protobuf.ProtobufKafkaDeserializer;
import io.apicurio.registry.serde.protobuf.ProtobufKafkaSerializer;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import org.apache.avro.Schema;
import org.apache.avro.generic.GenericDatumReader;
import org.apache.avro.io.DecoderFactory;
import org.apache.kafka.common.header.internals.RecordHeaders;
import org.apache.kafka.common.serialization.Deserializer;
import org.apache.kafka.common.serialization.Serializer;

/** The driver for Apicurio's serializers, with the settings for Confluent's wire format. See ../DRIVERS.md. */
public class Serializers {
  private static final ObjectMapper JSON = new ObjectMapper();
  private static ConfluentApi registry;

  public static void main(String[] arguments) throws Exception {
    registry = new ConfluentApi(arguments[0]);
    var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    for (String line; (line = input.readLine()) != null; ) {
      var command = JSON.readTree(line);
      Object answer;
      try {
        answer = Map.of("ok", command.get("op").asText().equals("write") ? Map.of("bytes", write(command)) : read(command));
      } catch (Exception error) {
        answer = Map.of("error", error + ", because of " + error.getCause());
      }
      System.out.write(JSON.writeValueAsBytes(answer));
      System.out.println();
    }
  }

  private static Map<String, Object> config(String... enabled) {
    var config = new HashMap<String, Object>();
    config.put("apicurio.registry.headers.enabled", "false");
    config.put("apicurio.registry.retry-count", "0");
    for (var side : new String[] {"send", "read"}) {
      config.put("apicurio.registry.serde." + side + "-type-ref", "false");
      config.put("apicurio.registry.serde." + side + "-indexes", "true");
    }
    for (var key : enabled) {
      config.put("apicurio.registry." + key, "true");
    }
    return config;
  }

  private static <T> byte[] serialize(Serializer<T> serializer, String lookup, JsonNode command, T value) {
    serializer.configure(config(lookup), false);
    return serializer.serialize(command.get("topic").asText(), new RecordHeaders(), value);
  }

  private static byte[] write(JsonNode command) throws Exception {
    var value = command.get("value").toString();
    switch (command.get("format").asText()) {
      case "AVRO":
        var parser = new Schema.Parser();
        Schema schema = null;
        for (var it : command.get("schemas")) {
          schema = parser.parse(it.get("text").asText());
        }
        var record = new GenericDatumReader<>(schema).read(null, DecoderFactory.get().jsonDecoder(schema, value));
        return serialize(new AvroKafkaSerializer<>(registry), "auto-register", command, record);
      case "PROTOBUF":
        var message = DynamicMessage.newBuilder(descriptor(command));
        JsonFormat.parser().merge(value, message);
        return serialize(new ProtobufKafkaSerializer<>(registry), "auto-register", command, message.build());
      default:
        register(command);
        return serialize(new JsonSchemaKafkaSerializer<>(registry), "find-latest", command, command.get("value"));
    }
  }

  /** The serializer for JSON cannot derive a schema from a value. */
  private static void register(JsonNode command) {
    var schemas = command.get("schemas");
    Set<RegistryArtifactReference> used = Set.of();
    for (int at = 0; at < schemas.size(); at++) {
      var name = schemas.get(at).get("name").asText();
      var subject = at == schemas.size() - 1 ? command.get("topic").asText() + "-value" : name;
      var created = registry.createSchema("JSON", null, subject, null, null, false, schemas.get(at).get("text").asText(), used);
      used = Set.of(RegistryArtifactReference.builder().name(name).artifactId(subject).version(created.getVersion()).build());
    }
  }

  private static Descriptor descriptor(JsonNode command) throws Exception {
    var files = new ArrayList<FileDescriptor>();
    for (var file : FileDescriptorSet.parseFrom(Files.readAllBytes(Path.of(command.get("descriptors").asText()))).getFileList()) {
      var used = files.stream().filter(it -> file.getDependencyList().contains(it.getName()));
      files.add(FileDescriptor.buildFrom(file, used.toArray(FileDescriptor[]::new)));
    }
    var name = command.get("message").asText();
    return files.get(files.size() - 1).findMessageTypeByName(name.substring(name.indexOf('.') + 1));
  }

  /** Stands for a class that protoc has generated. The deserializer skips the indexes of the message, so it needs one. */
  public static class Generated {
    private static Descriptor descriptor;

    public static Message parseFrom(InputStream bytes) throws IOException {
      return DynamicMessage.parseFrom(descriptor, bytes);
    }
  }

  private static JsonNode read(JsonNode command) throws Exception {
    Deserializer<?> deserializer = switch (command.get("format").asText()) {
      case "AVRO" -> new AvroKafkaDeserializer<>(registry);
      case "PROTOBUF" -> new ProtobufKafkaDeserializer<>(registry);
      default -> new JsonSchemaKafkaDeserializer<>(registry);
    };
    var config = config();
    if (deserializer instanceof ProtobufKafkaDeserializer) {
      Generated.descriptor = descriptor(command);
      config.put("apicurio.registry.deserializer.value.return-class", Generated.class.getName());
    }
    deserializer.configure(config, false);
    var value = deserializer.deserialize(command.get("topic").asText(), new RecordHeaders(), command.get("bytes").binaryValue());
    return JSON.readTree(value instanceof Message message ? JsonFormat.printer().print(message) : value.toString());
  }
}
