// fetch with its defaults.
const { CHARGES_URL, TIMEOUT_MS, serve } = require("./serving");

// begin weak
async function post(url, body) {
  return await fetch(url, { method: "POST", body }); // calls: POST /charges
}
// end weak

async function charge() {
  const response = await post(CHARGES_URL, "5");
  await response.json();
  if (!response.ok) throw new Error(`the charge got ${response.status}`);
}

serve({ write: charge });
