// A small replicated store. The first peer is the primary: it orders the writes, logs them, and copies them
// to the others. With READS=local, the others answer reads from their copy, which is stale in a partition.
const fs = require("node:fs");
const http = require("node:http");

const { NAME, PEERS, DATA = ".", READS = "primary" } = process.env;
const [primary, ...backups] = PEERS.split(",");
const values = new Map();

const log = fs.openSync(`${DATA}/log`, "a+");
const complete = fs.readFileSync(log, "utf8").replace(/[^\n]*$/, ""); // a crash may tear the last line
fs.ftruncateSync(log, complete.length);
fs.fsyncSync(log);
fs.fsyncSync(fs.openSync(DATA, "r"));
for (const [, key, value] of complete.matchAll(/^(\S+) (.*)$/gm)) values.set(key, value);

function send(host, method, path, body) {
  return new Promise((resolve) => {
    const options = { host, port: 8080, method, path, agent: false, signal: AbortSignal.timeout(500) };
    const request = http.request(options, (response) =>
      readBody(response).then((text) => resolve([response.statusCode, text]), () => resolve([504, "cut short"])));
    request.on("error", (error) => resolve(error.code === "ECONNREFUSED" ? [503, "no primary"] : [504, "no answer"]));
    request.end(body);
  });
}

async function readBody(stream) {
  let text = "";
  for await (const chunk of stream) text += chunk;
  return text;
}

async function serve(method, url, body) {
  const { pathname, searchParams } = new URL(url, "http://store");
  const [, route, key] = pathname.split("/");
  if (route === "status") return [200, JSON.stringify({ primary })];
  if (route === "copy") return values.set(key, body), [204];
  if (NAME !== primary && !(method === "GET" && READS === "local")) return send(primary, method, url, body);
  if (method === "GET") return values.has(key) ? [200, values.get(key)] : [404, "no such key"];
  if (searchParams.has("if") && searchParams.get("if") !== (values.get(key) ?? "null")) return [409, "changed"];
  fs.writeSync(log, `${key} ${body}\n`);
  fs.fsyncSync(log);
  values.set(key, body);
  if (READS === "local") await Promise.all(backups.map((host) => send(host, "PUT", `/copy/${key}`, body)));
  return [204];
}

http.createServer(async (request, response) => {
  const body = await readBody(request).catch(() => null);
  const [status, text] = body === null ? [400] : await serve(request.method, request.url, body);
  response.writeHead(status).end(text);
}).listen(8080, () => console.log(`${NAME} serves; the primary is ${primary}`));
