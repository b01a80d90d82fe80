// Writes with node-postgres. tests/stack/drivers.py describes the arguments and the output.
const { setTimeout: sleep } = require("node:timers/promises");
const { Pool } = require("pg");

async function writeReceipts(route, connectionString) {
  const pool = new Pool({ connectionString });
  pool.on("error", (error) => console.log(`failed ${route}/node/idle ${error}`));
  for (let number = 0; ; number++) {
    const name = `${route}/node/${number}`;
    try {
      await pool.query("INSERT INTO receipts (name, state) VALUES ($1, $2)", [name, "paid"]);
      console.log(`written ${name}`);
    } catch (error) {
      console.log(`failed ${name} ${error}`);
    }
    await sleep(500);
  }
}

for (const argument of process.argv.slice(2)) writeReceipts(...argument.split("="));
