// A client for splitbrain's --client, of the store that `splitbrain init` writes: java -cp gson.jar Client.java
import com.google.gson.*;
import java.net.*;
import java.net.http.*;
import java.time.Duration;
import java.util.*;

public class Client {
    static final HttpClient HTTP = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

    static Map<String, Object> perform(JsonObject r) {
        String f = r.get("f").getAsString();
        if (!List.of("read", "write").contains(f)) return Map.of("type", "info", "error", "unknown function");
        try {
            String key = URLEncoder.encode(r.get("key").getAsString(), "UTF-8");
            var request = HttpRequest.newBuilder(URI.create("http://" + r.get("address").getAsString() + ":8080/keys/" + key));
            if (f.equals("write")) request.PUT(HttpRequest.BodyPublishers.ofString(r.get("value").toString()));
            var response = HTTP.send(request.timeout(Duration.ofSeconds(5)).build(), HttpResponse.BodyHandlers.ofString());
            return switch (response.statusCode()) {
                case 200 -> Map.of("type", "ok", "value", JsonParser.parseString(response.body()));
                case 204, 404 -> Map.of("type", "ok"); // a write, or a missing key
                case 503 -> Map.of("type", "fail", "error", response.body()); // certainly without effect
                default -> Map.of("type", "info", "error", response.body());
            };
        } catch (Exception error) { return Map.of("type", "info", "error", error.toString()); }
    }

    public static void main(String[] arguments) {
        System.out.println("{\"functions\": [\"read\", \"write\"]}");
        for (var lines = new Scanner(System.in); lines.hasNextLine(); ) {
            JsonObject request = JsonParser.parseString(lines.nextLine()).getAsJsonObject();
            new Thread(() -> {
                var response = new HashMap<>(perform(request));
                response.put("id", request.get("id"));
                System.out.println(new Gson().toJson(response));
            }).start();
        }
    }
}
