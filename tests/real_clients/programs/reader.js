// Print a key twice a second, with one client for its whole life. The arguments are endpoints.
const { existsSync, readFileSync } = require("node:fs");
const { Etcd3 } = require("etcd3");

const options = {
  hosts: process.argv.slice(2),
  credentials: {
    rootCertificate: readFileSync("ca.pem"),
    certChain: readFileSync("node.pem"),
    privateKey: readFileSync("node-key.pem"),
  },
};
if (existsSync("node-password")) {
  options.auth = { username: "node", password: readFileSync("node-password", "utf8").trim() };
}
const etcd = new Etcd3(options);
setInterval(() => etcd.get("/app/word").string().catch(String).then(console.log), 500);
