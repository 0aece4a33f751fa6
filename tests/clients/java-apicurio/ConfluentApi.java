import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import io.apicurio.registry.resolver.client.RegistryArtifactReference;
import io.apicurio.registry.resolver.client.RegistryClientFacade;
import io.apicurio.registry.resolver.client.RegistryVersionCoordinates;
import io.apicurio.registry.resolver.strategy.ArtifactReference;
import java.io.IOException;
import java.net.URI;
import java.net.URLEncoder;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;

/**
 * Lets Apicurio's serializers use a registry with Confluent's API. Their own client speaks only Apicurio's API, and their constructors accept
 * another one. An artifact is a subject, groups do not exist, and both kinds of ids are the id of the schema.
 */
record ConfluentApi(String url) implements RegistryClientFacade {
  private static final HttpClient HTTP = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
  private static final ObjectMapper JSON = new ObjectMapper();

  private JsonNode send(String path, Object body) {
    try {
      var request = HttpRequest.newBuilder(URI.create(url + path));
      if (body != null) {
        request.header("Content-Type", "application/vnd.schemaregistry.v1+json");
        request.POST(HttpRequest.BodyPublishers.ofString(JSON.writeValueAsString(body)));
      }
      var response = HTTP.send(request.build(), HttpResponse.BodyHandlers.ofString());
      if (response.statusCode() != 200) {
        throw new IllegalStateException(path + ": " + response.body());
      }
      return JSON.readTree(response.body());
    } catch (IOException | InterruptedException error) {
      throw new IllegalStateException(error);
    }
  }

  private static String subject(String name) {
    return "/subjects/" + URLEncoder.encode(name, StandardCharsets.UTF_8);
  }

  private JsonNode byId(long id) {
    return send("/schemas/ids/" + id, null);
  }

  private JsonNode byVersion(String subject, String version) {
    return send(subject(subject) + "/versions/" + (version == null || version.contains("latest") ? "latest" : version), null);
  }

  private static List<RegistryArtifactReference> references(JsonNode schema) {
    var all = new ArrayList<RegistryArtifactReference>();
    for (var it : schema.path("references")) {
      var named = RegistryArtifactReference.builder().name(it.get("name").asText());
      all.add(named.artifactId(it.get("subject").asText()).version(it.get("version").asText()).build());
    }
    return all;
  }

  private static RegistryVersionCoordinates coordinates(JsonNode it) {
    long id = it.get("id").asLong();
    return RegistryVersionCoordinates.create(id, id, null, it.get("subject").asText(), it.get("version").asText());
  }

  @Override
  public RegistryVersionCoordinates createSchema(String format, String group, String subject, String version, String ifExists,
      boolean canonical, String text, Set<RegistryArtifactReference> used) {
    var references = used.stream().map(it -> Map.of("name", it.getName(), "subject", it.getArtifactId(), "version", Integer.valueOf(it.getVersion())));
    var schema = Map.of("schemaType", format, "schema", text, "references", references.toList());
    send(subject(subject) + "/versions", schema);
    return coordinates(send(subject(subject), schema));
  }

  @Override
  public RegistryVersionCoordinates getVersionCoordinatesByGAV(String group, String subject, String version) {
    return coordinates(byVersion(subject, version));
  }

  @Override
  public String getSchemaByContentId(Long id) {
    return byId(id).get("schema").asText();
  }

  @Override
  public String getSchemaByGlobalId(long id, boolean dereferenced) {
    return getSchemaByContentId(id);
  }

  @Override
  public String getSchemaByGAV(String group, String subject, String version) {
    return byVersion(subject, version).get("schema").asText();
  }

  @Override
  public List<RegistryArtifactReference> getReferencesByContentId(long id) {
    return references(byId(id));
  }

  @Override
  public List<RegistryArtifactReference> getReferencesByGlobalId(long id) {
    return references(byId(id));
  }

  @Override
  public List<RegistryArtifactReference> getReferencesByGAV(String group, String subject, String version) {
    return references(byVersion(subject, version));
  }

  @Override
  public List<RegistryVersionCoordinates> searchVersionsByContent(String text, String format, ArtifactReference artifact, boolean canonical) {
    return List.of(coordinates(send(subject(artifact.getArtifactId()), Map.of("schemaType", format, "schema", text))));
  }

  @Override
  public String getSchemaByContentHash(String hash) {
    throw new UnsupportedOperationException("Confluent's API has no hashes");
  }

  @Override
  public List<RegistryArtifactReference> getReferencesByContentHash(String hash) {
    throw new UnsupportedOperationException("Confluent's API has no hashes");
  }

  @Override
  public Object getClient() {
    return HTTP;
  }
}
