// The counterpart of python_sdks.py for the Node.js SDKs in pins/provider-sdks, with the same input and output.
const readline = require("readline")
const { Anthropic } = require("@anthropic-ai/sdk")
const { GoogleGenAI } = require("@google/genai")
const { OpenAI } = require("openai")
const Stripe = require("stripe")

require("node:http").setGlobalProxyFromEnv() // By itself, fetch ignores https_proxy.

const baseUrls = JSON.parse(process.argv[2])
const gpt = new OpenAI({ apiKey: "test", baseURL: baseUrls.openai && `${baseUrls.openai}/v1`, maxRetries: 0 })
const claude = new Anthropic({ apiKey: "test", baseURL: baseUrls.anthropic, maxRetries: 0 })
const gemini = new GoogleGenAI({ apiKey: "test", httpOptions: baseUrls.gemini && { baseUrl: baseUrls.gemini } })
const stripeAddress = baseUrls.stripe && { protocol: "http", host: "127.0.0.1", port: new URL(baseUrls.stripe).port }
const payments = new Stripe("sk_test", { ...stripeAddress, maxNetworkRetries: 0, httpClient: Stripe.createFetchHttpClient() })
const chat = { model: "test", max_tokens: 9, messages: [{ role: "user", content: "?" }] }
const prompt = { model: "test", contents: "?" }

// Each call is a function that starts it, and a function that takes the text from its response or from one event.
const calls = {
  openai: [() => gpt.chat.completions.create(chat), response => response.choices[0].message.content],
  "openai stream": [() => gpt.chat.completions.create({ ...chat, stream: true }), chunk => chunk.choices[0].delta.content],
  "openai responses stream": [() => gpt.responses.create({ model: "test", input: "?", stream: true }), event => event.delta],
  anthropic: [() => claude.messages.create(chat), response => response.content[0].text],
  "anthropic stream": [() => claude.messages.create({ ...chat, stream: true }), event => event.delta?.text],
  gemini: [() => gemini.models.generateContent(prompt), response => response.text],
  "gemini stream": [() => gemini.models.generateContentStream(prompt), chunk => chunk.text],
  stripe: [() => payments.paymentIntents.create({ amount: 1, currency: "eur" }), intent => intent.description],
}

async function main() {
  for await (const name of readline.createInterface({ input: process.stdin })) {
    const [start, textOf] = calls[name]
    const outcome = { text: "", error: "", message: "" }
    try {
      const response = await start()
      for await (const part of name.endsWith("stream") ? response : [response]) outcome.text += textOf(part) ?? ""
    } catch (error) {
      Object.assign(outcome, { error: error.constructor.name, message: error.message })
    }
    console.log(JSON.stringify(outcome))
  }
  process.exit() // Idle connections would keep the process alive.
}

main()
