//! For work on the console without compiling the server: serves `dist/` as a node does, and passes all else on to a node.
//! Usage: node scripts/proxy.js http://127.0.0.1:8200 [PORT]     for a cluster of `conclave dev --no-tls`

import { createHash } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer, request as forward } from "node:http";
import { pipeline } from "node:stream";

/** @param {string} path */
const file = (path) => readFileSync(new URL(`../${path}`, import.meta.url));

/** @type {(path: string, response: import("node:http").ServerResponse) => void} */
const serve = (path, response) => {
  const lines = file("headers.txt").toString().trim().split("\n");
  const headers = Object.fromEntries(lines.map((line) => line.split(": ", 2)));
  const script = file("dist/console.js.gz");
  const address = `/ui/assets/console-${createHash("sha256").update(script).digest("hex").slice(0, 16)}.js`;
  if (path.startsWith("/ui/assets/")) {
    const caching = path === address ? "public, max-age=31536000, immutable" : "no-store";
    response
      .writeHead(200, { ...headers, "content-type": "text/javascript", "content-encoding": "gzip", "cache-control": caching })
      .end(script);
  } else {
    const page = file("page.html").toString().replace("SCRIPT", address);
    response.writeHead(200, { ...headers, "content-type": "text/html; charset=utf-8", "cache-control": "no-store" }).end(page);
  }
};

/** @param {string} node @param {number} port */
export async function startProxy(node, port) {
  const { hostname, port: nodePort } = new URL(node);
  const server = createServer((request, response) => {
    const { url: path = "/", method, headers } = request;
    if (path === "/" && headers.accept?.includes("text/html")) return void response.writeHead(307, { location: "/ui/" }).end();
    if (path.startsWith("/ui/")) return serve(path, response);
    const onward = forward({ hostname, port: nodePort, path, method, headers }, (answer) => {
      // The browser may have given up meanwhile.
      if (response.destroyed) return void answer.destroy();
      response.writeHead(answer.statusCode ?? 502, answer.headers).flushHeaders();
      pipeline(answer, response, () => {});
    });
    // To the browser, a dead node is a broken connection.
    onward.on("error", () => response.destroy());
    request.pipe(onward);
  });
  await once(server.listen(port, "127.0.0.1"), "listening");
  const { port: bound } = /** @type {import("node:net").AddressInfo} */ (server.address());
  return { origin: `http://127.0.0.1:${bound}`, server };
}

if (process.argv[1]?.endsWith("proxy.js")) {
  const { origin } = await startProxy(process.argv[2] ?? "http://127.0.0.1:8200", Number(process.argv[3] ?? 0));
  console.log(`${origin}/ui/`);
}
