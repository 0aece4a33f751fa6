// The types of socket.js: blocking TCP connections for sources and sinks. A plugin of a topic cannot import it.

import type { Content } from "./connector.js";

/**
 * Connects to an address such as "db.example.com:5432", which the config of the connector must grant. `timeout` is the
 * longest time in milliseconds for which the socket waits for the other side; the default is 30,000.
 */
export function connect(address: string, options?: { timeout?: number }): Socket;

/** Certificates and keys as PEM, DER or PKCS#12. */
export interface TlsOptions {
  /** The certificates that are trusted. The default is those of the broker's system. */
  trusted?: Content;
  /** The certificate of this side, if the server asks for one. It may contain the key. */
  certificate?: Content;
  key?: Content;
  /** The password of those that are encrypted. */
  password?: string;
}

/** Each method blocks. It throws after a timeout and after an error of the network, and then the socket is closed. */
export interface Socket {
  /** Sends bytes or a text, or a list of them in one piece. */
  write(content: Content | readonly Content[]): void;
  /** Returns exactly this number of bytes. */
  read(length: number): Uint8Array;
  /** Returns the next line, without its "\n" or "\r\n". It must be UTF-8. */
  readLine(): string;
  /** Returns at least one byte, or null if the other side has closed the connection. */
  readSome(): Uint8Array | null;
  /** Waits at most this time. Returns true if `readSome` would return at once. */
  wait(milliseconds: number): boolean;
  /** Encrypts the connection from now on. The certificate of the server must be trusted, and be for the host. */
  startTls(options?: TlsOptions): void;
  close(): void;
}
