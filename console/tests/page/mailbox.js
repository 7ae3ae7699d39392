// A mail server on the loopback address, which appends all that it gets to a file: node mailbox.js PORT FILE

import fs from "node:fs";
import net from "node:net";
import readline from "node:readline";

const [port, file] = process.argv.slice(2);

function converse(socket) {
  let isInMail = false;
  socket.write("220 ready\r\n");
  const lines = readline.createInterface({ input: socket, crlfDelay: Infinity });
  lines.on("error", () => socket.destroy());
  lines.on("line", (line) => {
    fs.appendFileSync(file, `${line}\n`);
    if (isInMail && line !== ".") return;
    isInMail = line === "DATA";
    socket.write(isInMail ? "354 go on\r\n" : "250 taken\r\n");
  });
}

net.createServer(converse).listen(port, "127.0.0.1", () => fs.writeFileSync(file, ""));
