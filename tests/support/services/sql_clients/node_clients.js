// Usage: node_clients.js CLIENT PORT SESSIONS. Prints the outcomes as JSON.
const [client, port, sessions] = process.argv.slice(2);

async function connect() {
  if (client === "node-pg") {
    const connection = new (require("pg").Client)({ host: "127.0.0.1", port, user: "shop", database: "postgres" });
    await connection.connect();
    const send = (text) => connection.query(text.includes(";") ? text : { text, queryMode: "extended" });
    return [connection, async (text) => [await send(text)].flat().map((result) => [result.command, result.rows])];
  }
  const login = { user: "app", password: "secret", database: "shop", multipleStatements: true };
  const connection = await require("mysql2/promise").createConnection({ host: "127.0.0.1", port, ...login });
  // The fault does not replace a prepared query for @@read_only, because the statement would outlast it.
  const isPrepared = (text) => client === "node-mysql2-prepared" && /^(select|insert|call)[^;@]*$/.test(text);
  return [connection, async (text) => (await (isPrepared(text) ? connection.execute(text) : connection.query(text)))[0]];
}

(async () => {
  const outcomes = [];
  for (const session of JSON.parse(sessions)) {
    const [connection, query] = await connect();
    const results = [];
    for (const statement of session) {
      // Unlike a replica, MySQL flags the transaction as read-only, and it reports empty session changes at other times.
      const comparable = (key, value) => (key === "serverStatus" ? value & 0xff : key === "stateChanges" ? undefined : value);
      const show = (rows) => JSON.stringify(rows, comparable);
      results.push(await query(statement).then(show, (error) => ({ error: [error.errno ?? error.code, error.message] })));
    }
    outcomes.push(results);
    await connection.end();
  }
  console.log(JSON.stringify(outcomes));
})();
