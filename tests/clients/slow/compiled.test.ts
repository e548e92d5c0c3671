// Tests the PostgreSQL drivers for Go, Rust and Java. Their libraries are compiled during installation.
import { installed, missing, testExample } from '../example.js';

testExample('pgx', { skip: missing('pgx') }, async (example) => {
  await example.shell(`cp '${installed('pgx')}'/go.* .`);
  await example.run();
});

testExample('sqlx', { skip: missing('sqlx') }, async (example) => {
  await example.shell(`cp '${installed('sqlx')}'/Cargo.* .`);
  example.env.CARGO_TARGET_DIR = installed('sqlx', 'target');
  await example.run();
});

testExample('JDBC', { skip: missing('jdbc') }, async (example) => {
  example.env.CLASSPATH = installed('jdbc', '*');
  await example.run();
});
