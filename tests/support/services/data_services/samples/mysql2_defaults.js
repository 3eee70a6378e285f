// The pool of mysql2 with its defaults.
const { MYSQL_SETTINGS, TIMEOUT_MS, TRANSFER, serve } = require("./serving");

// begin weak
const mysql = require("mysql2/promise");
const pool = mysql.createPool(MYSQL_SETTINGS);

async function transaction(work) {
  const connection = await pool.getConnection();
  try {
    await connection.beginTransaction(); // calls: BEGIN, START
    await work(connection);
    await connection.commit(); // calls: COMMIT
  } catch (error) {
    await connection.rollback();
    throw error;
  } finally {
    connection.release();
  }
}
// end weak

async function transfer(tx) {
  for (const statement of TRANSFER) {
    await tx.query(statement); // calls: INSERT entries
  }
}

serve({ write: () => transaction(transfer) });
