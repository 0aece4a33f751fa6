// Blocking TCP connections over wasi:sockets (wit/deps/wasi.wit and wit/tls.wit). socket.d.ts documents them.

import tls from "millrace:plugin/tls@0.1.1";
import clock from "wasi:clocks/monotonic-clock@0.2.0";
import io from "wasi:io/poll@0.2.0";
import networks from "wasi:sockets/instance-network@0.2.0";
import names from "wasi:sockets/ip-name-lookup@0.2.0";
import sockets from "wasi:sockets/tcp-create-socket@0.2.0";
import { bytes, Fatal, text } from "./connector.js";

/** @import { Session } from "millrace:plugin/tls@0.1.1" */
/** @import { Address } from "wasi:sockets/ip-name-lookup@0.2.0" */
/** @import { Input, Output, Waitable } from "wasi:sockets/tcp-create-socket@0.2.0" */
/** @import { Content } from "./connector.js" */
/** @import { TlsOptions } from "./socket.js" */
/** @typedef {{ tag?: string, val?: { toDebugString(): string } }} StreamError */
/** @typedef {string | (StreamError & { reason?: string, retriable?: boolean })} Payload */
/** @typedef {{ socket: Disposable, input: Input, output: Output }} Resources */

/** The most bytes that one call of the broker gets or returns. */
const CHUNK = 2 ** 16;
/** Stands for any longer wait, such as Infinity. */
const LONGEST_NS = 2 ** 63;
const NONE = new Uint8Array();

/** @type {Set<Socket>} The garbage collector could drop a socket before its streams, at which the broker traps. */
const open = new Set();

/** @type {(resource: Disposable) => void} */
const drop = (resource) => resource[Symbol.dispose]();

/** @type {(error: unknown) => Payload | undefined} Returns the error that a function of the broker has returned. */
const payloadOf = (error) => Object(error).payload;

/** @type {(address: string, error: unknown) => Error} */
function failure(address, error) {
  const payload = payloadOf(error) ?? String(Object(error).message);
  if (typeof payload === "string") return new Error(`${address}: ${payload}`);
  const reason = payload.reason ?? payload.val?.toDebugString() ?? "the connection is closed";
  return new (payload.retriable === false ? Fatal : Error)(`${address}: ${reason}`);
}

/** @type {(resource: Waitable, milliseconds: number) => boolean} Returns false after a timeout. */
function becomesReady(resource, milliseconds) {
  const nanoseconds = Math.min(Math.max(Math.ceil(milliseconds) || 0, 0) * 1e6, LONGEST_NS);
  const timer = clock.subscribeDuration(BigInt(nanoseconds));
  const pollable = resource.subscribe();
  io.poll([pollable, timer]);
  const isReady = pollable.ready();
  drop(pollable);
  drop(timer);
  return isReady;
}

/** @type {<T>(resource: Waitable, timeout: number, attempt: () => T) => T} Repeats a call while it would block. */
function finish(resource, timeout, attempt) {
  for (;;) {
    try {
      return attempt();
    } catch (error) {
      if (payloadOf(error) !== "would-block") throw error;
    }
    if (!becomesReady(resource, timeout)) throw new Error(`no answer within ${timeout} ms`);
  }
}

/** @type {(network: Disposable, host: string, timeout: number) => Address[]} */
function resolve(network, host, timeout) {
  const stream = names.resolveAddresses(network, host);
  try {
    const next = () => finish(stream, timeout, () => stream.resolveNextAddress());
    const addresses = [];
    for (let address = next(); address; address = next()) addresses.push(address);
    return addresses;
  } finally {
    drop(stream);
  }
}

/** @type {typeof import("./socket.js").connect} */
export function connect(address, { timeout = 30_000 } = {}) {
  const [, host, digits] = /^\[?(.+?)\]?:(\d+)$/.exec(address) ?? [];
  const port = Number(digits);
  if (!host || port > 0xffff) throw new Fatal(`${address} is no address such as db.example.com:5432`);
  const network = networks.instanceNetwork();
  const errors = [];
  try {
    for (const { tag, val } of resolve(network, host, timeout)) {
      let socket;
      try {
        const created = sockets.createTcpSocket(tag);
        socket = created;
        created.startConnect(network, { tag, val: { port, address: val, flowInfo: 0, scopeId: 0 } });
        const [input, output] = finish(created, timeout, () => created.finishConnect());
        return new Socket({ address, host, timeout, socket, input, output });
      } catch (error) {
        if (socket) drop(socket);
        errors.push(error);
      }
    }
    throw errors[0] ?? new Error("the name has no address");
  } catch (error) {
    throw failure(address, error);
  } finally {
    drop(network);
  }
}

/** @type {(parts: Uint8Array[]) => Uint8Array} */
function join(parts) {
  const joined = new Uint8Array(parts.reduce((length, part) => length + part.length, 0));
  let end = 0;
  for (const part of parts) {
    joined.set(part, end);
    end += part.length;
  }
  return joined;
}

class Socket {
  #connection;
  /** @type {Uint8Array} The received bytes. Those before `#start` are read. */
  #buffer = NONE;
  #start = 0;
  #hasEnded = false;
  /** @type {Session | undefined} */
  #session;
  #isInHandshake = false;

  /** @param {Resources & { address: string, host: string, timeout: number }} connection */
  constructor(connection) {
    this.#connection = connection;
    open.add(this);
  }

  /** @type {(content: Content | readonly Content[]) => void} */
  write(content) {
    const all =
      typeof content === "string" || content instanceof Uint8Array ? bytes(content) : join(content.map(bytes));
    this.#closeOnError(() => {
      for (let start = 0; start < all.length; start += CHUNK) {
        const chunk = all.subarray(start, start + CHUNK);
        this.#send(this.#session?.encrypt(chunk) ?? chunk);
      }
    });
  }

  /** @type {(length: number) => Uint8Array} */
  read(length) {
    if (!(length >= 0)) throw new RangeError("read needs a number of bytes");
    const end = this.#start + length;
    if (end > this.#buffer.length)
      return this.#readAcross((part, before) => (before + part.length >= length ? length - before : -1));
    const part = this.#buffer.subarray(this.#start, end);
    this.#start = end;
    return part;
  }

  /** @type {() => string} */
  readLine() {
    const end = this.#buffer.indexOf(10, this.#start) + 1;
    const line = text(end > 0 ? this.read(end - this.#start) : this.#readAcross((part) => part.indexOf(10) + 1 || -1));
    if (line === null) throw new Error(`${this.#connection.address}: a line is not UTF-8`);
    return line.slice(0, line.endsWith("\r\n") ? -2 : -1);
  }

  /**
   * Reads something that ends after the buffer.
   * @param {(part: Uint8Array, before: number) => number} findEnd Returns the end in the next part, or -1.
   * @returns {Uint8Array}
   */
  #readAcross(findEnd) {
    const parts = [];
    for (let before = 0; ;) {
      const part = this.readSome();
      if (part === null) {
        this.close();
        throw new Error(`${this.#connection.address}: the other side has closed the connection`);
      }
      const end = findEnd(part, before);
      if (end >= 0) {
        this.#start -= part.length - end;
        return join([...parts, part.subarray(0, end)]);
      }
      parts.push(part);
      before += part.length;
    }
  }

  /** @type {() => Uint8Array | null} */
  readSome() {
    const { timeout } = this.#connection;
    if (!this.wait(timeout)) this.#closeOnError(() => this.#timeOut());
    return this.#start < this.#buffer.length ? this.read(this.#buffer.length - this.#start) : null;
  }

  /** @type {(milliseconds: number) => boolean} */
  wait(milliseconds) {
    return this.#closeOnError(() => {
      while (this.#start === this.#buffer.length && !this.#hasEnded) {
        if (!this.#receive(milliseconds)) return false;
      }
      return true;
    });
  }

  /** @type {(options?: TlsOptions) => void} */
  startTls(options = {}) {
    /** @type {(setting: keyof TlsOptions) => object} */
    const store = (setting) => ({ setting, content: options[setting] ? bytes(options[setting]) : null });
    const stores = {
      trusted: store("trusted"),
      certificate: store("certificate"),
      key: store("key"),
      password: store("password"),
    };
    this.#closeOnError(() => {
      // Whoever is between the two sides could have added these bytes, and they would pass for encrypted ones.
      if (this.#session || this.#start < this.#buffer.length)
        throw new Error("TLS cannot begin after unread bytes, or twice");
      const config = tls.Config.client(stores, "full", []);
      try {
        this.#session = tls.Session.connect(config, this.#connection.host);
      } finally {
        drop(config);
      }
      this.#accept(NONE);
      while (this.#isInHandshake) {
        if (this.#hasEnded) throw new Error("the other side has closed the connection in the handshake of TLS");
        if (!this.#receive(this.#connection.timeout)) this.#timeOut();
      }
    });
  }

  /** @type {() => void} */
  close() {
    if (!open.delete(this)) return;
    const { input, output, socket } = this.#connection;
    for (const resource of [this.#session, input, output, socket]) if (resource) drop(resource);
    this.#buffer = NONE;
    this.#start = 0;
  }

  /** @type {<T>(action: () => T) => T} After an error, it is unknown how much of a message the other side has. */
  #closeOnError(action) {
    try {
      if (!open.has(this)) throw new Error("the socket is closed");
      return action();
    } catch (error) {
      this.close();
      throw failure(this.#connection.address, error);
    }
  }

  /** @type {() => never} */
  #timeOut() {
    throw new Error(`no answer within ${this.#connection.timeout} ms`);
  }

  /** @type {(data: Uint8Array) => void} The stream has room again only when the kernel has all earlier bytes. */
  #send(data) {
    const { output, timeout } = this.#connection;
    for (let start = 0; ;) {
      const room = Number(output.checkWrite());
      if (room === 0) {
        if (!becomesReady(output, timeout)) this.#timeOut();
      } else if (start < data.length) {
        output.write(data.subarray(start, start + room));
        start += room;
      } else {
        return;
      }
    }
  }

  /** @type {(milliseconds: number) => boolean} Refills the empty buffer. Returns false after a timeout. */
  #receive(milliseconds) {
    const { input } = this.#connection;
    try {
      let received = input.read(BigInt(CHUNK));
      for (; received.length === 0; received = input.read(BigInt(CHUNK))) {
        if (!becomesReady(input, milliseconds)) return false;
      }
      this.#accept(received);
    } catch (error) {
      if (Object(payloadOf(error)).tag !== "closed") throw error;
      this.#hasEnded = true;
    }
    return true;
  }

  /** @type {(received: Uint8Array) => void} */
  #accept(received) {
    this.#start = 0;
    this.#buffer = this.#session ? NONE : received;
    if (!this.#session) return;
    const { data, reply, state } = this.#session.decrypt(received);
    if (state.tag === "failed") throw Object.assign(new Error("TLS has failed"), { payload: state.val });
    if (reply.length > 0) this.#send(reply);
    this.#buffer = data;
    this.#isInHandshake = state.tag === "handshake";
    this.#hasEnded = state.tag === "closed";
  }
}
