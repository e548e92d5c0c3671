// Tests PostgreSQL drivers from PyPI, and SQLAlchemy.
import { installed, missing, testExample } from './example.js';

for (const section of ['psycopg 3', 'psycopg 2', 'asyncpg', 'SQLAlchemy']) {
  testExample(section, { skip: missing('python') }, async (example) => {
    example.addToPath(installed('python', 'bin'));
    await example.run();
  });
}
