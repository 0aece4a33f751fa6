// The routes and the mapper of Iceberg are visible only within this package.
package org.apache.iceberg.rest;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.Map;
import org.apache.iceberg.catalog.TableIdentifier;
import org.apache.iceberg.exceptions.NotAuthorizedException;
import org.apache.iceberg.inmemory.InMemoryFileIO;
import org.apache.iceberg.jdbc.JdbcCatalog;
import org.apache.iceberg.rest.HTTPRequest.HTTPMethod;
import org.apache.iceberg.rest.responses.ErrorResponse;

/**
 * Serves Iceberg's own REST handlers on loopback, with faults. Takes the warehouse as its argument, prints its port, and
 * ends with its standard input. It handles one request at a time.
 *
 * <p>Requests to /direct/v1/... get no faults and need no token. POST /control merges its body into the settings, and
 * answers with the settings, the counts of what has happened, and the headers of the last request. The settings are:
 *
 * <pre>
 * lose: N      applies the next N commits, and closes their connections without an answer
 * fail: N      applies them, and answers 504
 * delay: N     closes their connections, and applies each right before the next commit of its table
 * refuse: N    answers 503 without applying them
 * compact: T   rewrites the table T right before its next commit, which then conflicts
 * down: true   answers 503 to everything
 * token: T     requires this bearer token; the client ID gets "client-credentials-token:sub=ID" from /v1/oauth/tokens
 * vend: {...}  adds these members, such as "config" or "storage-credentials", to each loaded or created table
 * </pre>
 */
public final class Server {
  private static final ObjectMapper JSON = RESTObjectMapper.mapper();

  private record Request(HTTPMethod method, String path, Map<String, String> query, String body) {}

  private record Answer(int status, JsonNode body) {}

  private final JdbcCatalog catalog;
  private final RESTCatalogAdapter handlers;
  private final ObjectNode state = JSON.createObjectNode();
  private final ObjectNode counts = state.putObject("counts");
  private final Map<String, Request> delayed = new HashMap<>();

  private Server(String warehouse) {
    // The server has no client for S3. Readers get the metadata in its answers, and so do not miss the files.
    catalog = new JdbcCatalog(unused -> warehouse.startsWith("s3:") ? new InMemoryFileIO() : new LocalFiles(), null, true);
    var database = "jdbc:sqlite::memory:";
    catalog.initialize("tests", Map.of("uri", database, "clients", "1", "warehouse", warehouse,
        "jdbc.strict-mode", "true", "jdbc.schema-version", "V1"));
    handlers = new RESTCatalogAdapter(catalog);
  }

  public static void main(String[] arguments) throws IOException {
    System.setProperty("slf4j.internal.verbosity", "ERROR");
    System.setProperty("sun.net.httpserver.nodelay", "true");
    var http = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 128);
    http.createContext("/", new Server(arguments[0])::serve);
    http.start();
    System.out.println(http.getAddress().getPort());
    System.in.readAllBytes();
    System.exit(0);
  }

  private void serve(HttpExchange exchange) throws IOException {
    try (exchange) {
      var answer = answer(exchange);
      if (answer == null) {
        return;
      }
      if (answer.body == null || exchange.getRequestMethod().equals("HEAD")) {
        exchange.sendResponseHeaders(answer.status, -1);
        return;
      }
      var body = JSON.writeValueAsBytes(answer.body);
      exchange.getResponseHeaders().set("Content-Type", "application/json");
      exchange.sendResponseHeaders(answer.status, body.length);
      exchange.getResponseBody().write(body);
    } catch (RuntimeException | LinkageError error) {
      error.printStackTrace();
      System.exit(1);
    }
  }

  /** Returns null if the answer is lost. */
  private Answer answer(HttpExchange exchange) throws IOException {
    var path = exchange.getRequestURI().getRawPath();
    var body = new String(exchange.getRequestBody().readAllBytes(), StandardCharsets.UTF_8);
    if (path.equals("/control")) {
      return new Answer(200, state.setAll((ObjectNode) JSON.readTree(body)));
    }
    var method = HTTPMethod.valueOf(exchange.getRequestMethod());
    var query = form(exchange.getRequestURI().getRawQuery());
    var request = new Request(method, path.replaceFirst("^/(direct/)?", ""), query, body);
    if (path.startsWith("/direct/")) {
      return handle(request);
    }
    var headers = state.putObject("headers");
    exchange.getRequestHeaders().forEach((name, values) -> headers.put(name.toLowerCase(), values.get(0)));
    if (state.path("down").asBoolean()) {
      count("down");
      return unavailable(503);
    }
    if (path.equals("/v1/oauth/tokens")) {
      count("tokens");
    } else if (state.hasNonNull("token")
        && !headers.path("authorization").asText().equals("Bearer " + state.get("token").asText())) {
      count("unauthorized");
      return failure(new NotAuthorizedException("The token is wrong"));
    }
    var route = Route.from(method, request.path);
    if (route == null || route.first() != Route.UPDATE_TABLE) {
      return handle(request);
    }
    return commit(request, route.second().get("namespace") + "." + route.second().get("table"));
  }

  private Answer commit(Request request, String table) throws IOException {
    if (delayed.containsKey(table) && handle(delayed.remove(table)).status == 200) {
      count("late");
    }
    if (state.path("compact").asText().equals(table) && Compaction.run(catalog.loadTable(TableIdentifier.parse(table)))) {
      state.remove("compact");
      count("compact");
    }
    if (take("refuse")) {
      return unavailable(503);
    }
    if (take("delay")) {
      delayed.put(table, request);
      return null;
    }
    var answer = handle(request);
    count(answer.status == 200 ? "commits" : answer.status == 409 ? "conflicts" : "errors");
    if (answer.status != 200) {
      return answer;
    }
    return take("lose") ? null : take("fail") ? unavailable(504) : answer;
  }

  private Answer handle(Request request) {
    try {
      var found = Route.from(request.method, request.path);
      if (found == null) {
        throw new IllegalArgumentException("No route for " + request.method + " " + request.path);
      }
      var route = found.first();
      Object body = route.requestClass() == null ? form(request.body) : JSON.readValue(request.body, route.requestClass());
      var variables = new HashMap<>(request.query);
      variables.putAll(found.second());
      var parsed = handlers.buildRequest(request.method, request.path, request.query, Map.of(), body);
      var response = handlers.handleRequest(route, variables, parsed, route.responseClass(), unused -> {});
      if (response == null) {
        return new Answer(204, null);
      }
      var tree = (ObjectNode) JSON.readTree(JSON.writeValueAsBytes(response));
      if (state.get("vend") instanceof ObjectNode vended && (route == Route.LOAD_TABLE || route == Route.CREATE_TABLE)) {
        tree.setAll(vended);
      }
      return new Answer(200, tree);
    } catch (IOException error) {
      return failure(new IllegalArgumentException(error));
    } catch (RuntimeException error) {
      return failure(error);
    }
  }

  private static Map<String, String> form(String text) {
    return text == null || text.isEmpty() ? Map.of() : RESTUtil.decodeFormData(text);
  }

  private static Answer failure(Exception cause) {
    var builder = ErrorResponse.builder();
    RESTCatalogAdapter.configureResponseFromException(cause, builder);
    var error = builder.build();
    return new Answer(error.code(), JSON.valueToTree(error));
  }

  private static Answer unavailable(int status) {
    var error = ErrorResponse.builder().responseCode(status).withType("InjectedFault").withMessage("A fault of the test");
    return new Answer(status, JSON.valueToTree(error.build()));
  }

  /** Returns true, and counts the fault, if one of this kind is due. */
  private boolean take(String fault) {
    int left = state.path(fault).asInt();
    if (left > 0) {
      state.put(fault, left - 1);
      count(fault);
    }
    return left > 0;
  }

  private void count(String event) {
    counts.put(event, counts.path(event).asInt() + 1);
  }
}
