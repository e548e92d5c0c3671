// Builds dbt's example project twice, runs its tests and generates its documentation.
import assert from 'node:assert/strict';
import { installed, missing, testExample } from '../example.js';

testExample('dbt', { skip: missing('dbt') }, async (example) => {
  example.addToPath(installed('dbt', 'bin'));
  await example.run();
  assert.equal(await example.shell(`psql -Atc 'SELECT * FROM marts.my_second_dbt_model'`), '1');
  const { nodes } = JSON.parse(example.read('shop/target/catalog.json'));
  assert.equal(nodes['model.shop.my_first_dbt_model'].columns.id.type, 'integer');
  assert.equal(nodes['model.shop.my_second_dbt_model'].metadata.type, 'VIEW');
});
