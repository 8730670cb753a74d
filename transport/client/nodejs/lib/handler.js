"use strict";
// Finds the end of a request's handler, for which Express and node:http have no event.

/** @typedef {import("../index").HttpRequest} Req */
/** @typedef {import("../index").HttpResponse} Res */
/** @typedef {{listenerCount?: (event: string) => number, once?: (event: string, listener: () => void) => void}} Emitter */

/**
 * Calls ended once, when the handler ends or destroys the response. If the client leaves first, the handler may still be at work, so
 * only left is called. But a stream that has begun and listens for the client's leaving stops then, and never ends its response.
 * @param {Req} req @param {Res} res @param {(status?: number) => void} ended @param {() => void} left
 */
function followHandler(req, res, ended, left) {
  const { socket } = req;
  let running = true;
  /** @param {boolean} responded */
  const finish = (responded) => {
    if (!running) return;
    running = false;
    socket.off?.("close", closed);
    ended(responded ? res.statusCode : undefined);
  };
  callBefore(res, "end", () => finish(true));
  callBefore(res, "destroy", () => finish(res.headersSent));
  const earlier = closeListeners(req, res);
  const closed = () => {
    const listening = closeListeners(req, res) > earlier;
    const closedHere = !socket.readableEnded && !socket.errored; // as by Express, if a handler fails after its headers
    if (res.headersSent && (listening || closedHere)) return finish(true);
    left();
    /** @type {Emitter} */ (/** @type {object} */ (res)).once?.("pipe", () => finish(true)); // as by sendFile, after the work
  };
  // A pipelined response that waits for its turn does not notice a close. The listener comes first, since others remove those of the handler.
  (socket.prependOnceListener ?? socket.once)?.call(socket, "close", closed); // the socket of a serverless adapter has no events
}

/** @param {Req} req @param {Res} res */
function closeListeners(req, res) {
  return /** @type {Emitter[]} */ ([req, res]).reduce((sum, emitter) => sum + (emitter.listenerCount?.("close") ?? 0), 0);
}

/** @param {object} target @param {string} name of a method @param {() => void} first */
function callBefore(target, name, first) {
  const methods = /** @type {Record<string, ((...args: unknown[]) => unknown) | undefined>} */ (target);
  const method = methods[name];
  if (!method) return;
  methods[name] = function (...args) {
    first();
    return method.apply(this, args);
  };
}

module.exports = { followHandler };
