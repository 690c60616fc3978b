// A client for splitbrain's --client. Replace `fetch` with your system's own library, and turn its retries off.
const readline = require("node:readline");

async function perform({ f, address, key, value, old, new: next }) {
  const url = `http://${address}:8080/keys/${encodeURIComponent(key)}`;
  const signal = AbortSignal.timeout(5000);
  let response;
  if (f === "read") response = await fetch(url, { signal });
  else if (f === "write") response = await fetch(url, { signal, method: "PUT", body: `${value}` });
  else if (f === "cas") response = await fetch(`${url}?if=${old}`, { signal, method: "PUT", body: `${next}` });
  else return { type: "info", error: `unknown function ${f}` };

  const text = await response.text();
  if (response.status === 503) return { type: "fail", error: text }; // certainly without effect
  if (f === "read" && response.status === 404) return { type: "ok", value: null };
  if (f === "cas" && response.status === 409) return { type: "ok", value: false };
  if (!response.ok) return { type: "info", error: text }; // it may have taken effect
  return { type: "ok", value: f === "read" ? JSON.parse(text) : true };
}

console.log(JSON.stringify({ functions: ["read", "write", "cas"] }));
readline.createInterface({ input: process.stdin }).on("line", async (line) => {
  const request = JSON.parse(line);
  const result = await perform(request).catch((error) => ({ type: "info", error: `${error}` }));
  console.log(JSON.stringify({ id: request.id, ...result }));
});
