// axios with its defaults.
const { CHARGES_URL, TIMEOUT_MS, serve } = require("./serving");

// begin weak
const axios = require("axios");
const client = axios.create();
// end weak

async function charge() {
  await client.post(CHARGES_URL, { amount: 5 }); // calls: POST /charges
}

serve({ write: charge });
