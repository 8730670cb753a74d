"use strict";
// Lets the calls of wait() for the same buckets check in their order, once one of them was denied.
//
// A denial reserves nothing. Without turns, small calls would take each token as it comes, and a large one would never find enough.

/** The place of one call in a line. */
class Ticket {
  /** @param {import("./check").Call} call */
  constructor(call) {
    this.call = call;
    this.name = JSON.stringify(call.limits.map((_, at) => call.bucket(at)).sort());
    this.hasTurn = true; // the call may check, as it may outside a line
    this.wake = () => {}; // ends its wait for the turn
    this.due = 0; // the retry time of its last denial
  }
}

class Turns {
  constructor() {
    /** @type {Map<string, Set<Ticket>>} none is empty */
    this.lines = new Map();
  }

  /**
   * Returns the head of the line for the ticket's buckets, if there is one.
   * @param {Ticket} ticket @returns {Ticket | undefined}
   */
  first(ticket) {
    return this.lines.get(ticket.name)?.values().next().value;
  }

  /** @param {Ticket} ticket */
  has(ticket) {
    return this.lines.get(ticket.name)?.has(ticket) ?? false;
  }

  /** @param {Ticket} ticket */
  holdsUpOthers(ticket) {
    return this.first(ticket) === ticket && this.lines.get(ticket.name)?.size !== 1;
  }

  /**
   * Puts a ticket at the end of its line, unless it has a place. Only the head has the turn afterwards.
   * @param {Ticket} ticket
   */
  join(ticket) {
    this.lines.set(ticket.name, (this.lines.get(ticket.name) ?? new Set()).add(ticket));
    ticket.hasTurn = this.first(ticket) === ticket;
  }

  /**
   * Passes the turn on, and also to all whose costs fit into what an allowed check has left. One call per round trip could be less than
   * the rate, and the line would then never end.
   * @param {Ticket} ticket @param {import("./check").Decision} [allowed]
   */
  leave(ticket, allowed) {
    const line = this.lines.get(ticket.name);
    if (!line?.delete(ticket)) return;
    ticket.hasTurn = true;
    if (line.size === 0) this.lines.delete(ticket.name);
    const left = new Map(ticket.call.limits.map((limit, at) => [limit, (allowed?.results?.[at] ?? allowed)?.remaining ?? 0]));
    const first = this.first(ticket);
    for (const other of line) {
      other.call.limits.forEach((limit, at) => left.set(limit, (left.get(limit) ?? 0) - other.call.costs[at]));
      if (other !== first && Math.min(...left.values()) < 0) break;
      other.hasTurn = true;
      other.wake();
    }
  }
}

module.exports = { Ticket, Turns };
