class Store {
  apply() { return this.leader.name; }
  commit(index) { require("assert")(index < 3); }
}
const store = new Store();
switch (process.argv[2]) {
  case "assert": store.commit(17);
  case "type": store.apply();
  case "disk": require("fs").writeFileSync("/dev/full", "entry");
}
try {
  store.apply();
} catch (cause) {
  const entry = { level: 50, err: { message: cause.message, stack: cause.stack } };
  console.error(process.argv[2] == "json" ? JSON.stringify(entry) : new Error("request failed", { cause }));
}
