// The client's diagnostic log.
import { notify } from './errors.js';

export const LogLevel = { Verbose: 0, Debug: 1, Info: 2, Warn: 3, Error: 4, None: 5 } as const;
export type LogLevel = (typeof LogLevel)[keyof typeof LogLevel];

export interface LogEntry {
  level: LogLevel;
  message: string;
  /** The component that wrote the entry. Currently always `socket`. */
  tag: string;
  /** The time of the entry in milliseconds since 1970. */
  timestamp: number;
}
export type LogListener = (entry: LogEntry) => void;

export interface LogOptions {
  /** The lowest level that is logged. The default is `LogLevel.Warn`. */
  logLevel?: LogLevel;
  /** Receives the log entries instead of the console. */
  logListener?: LogListener;
}

const toConsole: LogListener = ({ level, message, tag }) =>
  console[(['warn', 'error'] as const)[level - LogLevel.Warn] ?? 'log'](`[kalamdb ${tag}] ${message}`);

export function log(options: LogOptions, level: LogLevel, message: string): void {
  if (level >= (options.logLevel ?? LogLevel.Warn)) {
    notify(options.logListener ?? toConsole, { level, message, tag: 'socket', timestamp: Date.now() });
  }
}
