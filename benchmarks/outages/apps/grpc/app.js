// An API that passes events to a gRPC service, and that service, which appends them to a file.
const fs = require("fs");
const http = require("http");
const grpc = require("@grpc/grpc-js");

const journal = {
  append: {
    path: "/Journal/Append",
    requestSerialize: Buffer.from,
    requestDeserialize: String,
    responseSerialize: Buffer.from,
    responseDeserialize: String,
  },
};

if (process.argv[2] === "journal") {
  const file = fs.openSync(`${process.argv[3]}/events`, "a");
  fs.fsyncSync(fs.openSync(process.argv[3], "r"));
  const server = new grpc.Server();
  server.addService(journal, {
    append(call, respond) {
      fs.appendFileSync(file, `\n${call.request}\n`); // the first newline ends a torn record
      fs.fsyncSync(file);
      respond(null, "stored");
    },
  });
  server.bindAsync("0.0.0.0:50051", grpc.ServerCredentials.createInsecure(), () => server.start());
} else {
  const Client = grpc.makeGenericClientConstructor(journal, "Journal");
  const client = new Client("journal:50051", grpc.credentials.createInsecure(), {
    "grpc.keepalive_time_ms": 10000,
    "grpc.keepalive_timeout_ms": 5000,
    "grpc.keepalive_permit_without_calls": 1,
    "grpc.max_reconnect_backoff_ms": 5000,
    "grpc.dns_min_time_between_resolutions_ms": 5000,
    "grpc.service_config_disable_resolution": 1,
  });
  http.createServer((request, response) => {
    client.append(request.url.split("/").pop(), { deadline: Date.now() + 2000 }, (error) => {
      if (error) console.log("journal:", error.message);
      response.statusCode = error ? 503 : 200;
      response.end();
    });
  }).listen(8080);
}
