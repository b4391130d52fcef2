// A development server: rebuilds the UI on each page load, and forwards everything else to an agent.
// usage: npm run serve [PORT] [AGENT_PORT]

import { createServer, request } from "node:http";
import { connect } from "node:net";
import { bundle } from "./bundle.js";

const [port = 4600, agentPort = 4646] = process.argv.slice(2).map(Number);
const host = "127.0.0.1";
/** @type {Record<string, string>} */
const TYPES = { html: "text/html", js: "text/javascript", css: "text/css", svg: "image/svg+xml", txt: "text/plain" };
let files = await bundle();

const server = createServer(async (incoming, response) => {
  const { url = "/", method, headers } = incoming;
  if (!url.startsWith("/ui/")) {
    const forwarded = request({ host, port: agentPort, path: url, method, headers }, (reply) => {
      response.writeHead(reply.statusCode ?? 502, reply.headers).flushHeaders();
      reply.on("error", () => response.destroy()).pipe(response);
    });
    incoming.pipe(forwarded.on("error", () => response.destroy()));
    response.on("close", () => forwarded.destroy());
    return;
  }
  const name = url.slice("/ui/".length) in files ? url.slice("/ui/".length) : "index.html";
  // esbuild prints its errors; the last good bundle stays.
  if (name === "index.html") files = await bundle().catch(() => files);
  response.writeHead(200, { "content-type": `${TYPES[name.split(".").pop() ?? ""]}; charset=utf-8` }).end(files[name]);
});

server.on("upgrade", (incoming, socket) => {
  const agent = connect(agentPort, host);
  const headers = Object.entries(incoming.headers).map(([name, value]) => `${name}: ${value}\r\n`);
  agent.write(`GET ${incoming.url} HTTP/1.1\r\n${headers.join("")}\r\n`);
  agent.on("error", () => socket.destroy()).pipe(socket);
  socket.on("error", () => agent.destroy()).pipe(agent);
});

server.listen(port, host, () => console.log(`http://${host}:${port}/ui/`));
