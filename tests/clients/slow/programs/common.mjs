// The connection pool and output shared by the JavaScript programs.
import pg from 'pg';

export const connectionString = process.env.DATABASE_URL;
export const pool = new pg.Pool({ connectionString, allowExitOnIdle: true });

const round = (_key, value) => (typeof value === 'number' ? Number(value.toFixed(4)) : value);

/** Prints one result, with numbers rounded to four decimal places. */
export const show = (label, value) => console.log(`${label}: ${JSON.stringify(value, round)}`);
