// Keeps the calls of a model within each user's budget.
import { Client } from "tokenring";

const limiter = new Client({ urls: ["http://127.0.0.1:8080"], onFailure: "deny" });

/**
 * @param {string} user
 * @param {number} estimate
 * @param {() => Promise<[string, number]>} generate calls the model, and returns its text and the number of tokens that it used
 * @returns {Promise<string>}
 */
export function withinBudget(user, estimate, generate) {
  const check = { limit: ["llm-requests", "llm-tokens", "llm-slots"], key: user, cost: [1, estimate, 1] };
  return limiter.slot(check, async (call) => {
    const [text, used] = await generate();
    await limiter.settle(call, used, { limit: "llm-tokens" });
    return text;
  });
}
