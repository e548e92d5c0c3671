// Tests DELETE triggers on auth.users.
import assert from 'node:assert/strict';
import { runJob } from '../lib/jobs.js';
import { Server } from '../lib/server.js';
import { test } from '../lib/test.js';

test('a DELETE trigger on auth.users is created without a warning, and an erasure fires it', async (t) => {
  const own = await Server.start();
  t.after(() => own.stop());
  const [admin, id] = [own.root(), '0192f3a4-5b6c-7d8e-9f01-23456789abcd'];
  await admin.all(`CREATE SHARED TABLE public.farewells (kind TEXT);
    CREATE FUNCTION public.farewell() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS
      $$BEGIN INSERT INTO public.farewells VALUES (TG_OP); RETURN OLD; END$$`);
  assert.equal(
    await admin.message(
      'CREATE TRIGGER bye AFTER DELETE ON auth.users FOR EACH ROW EXECUTE FUNCTION public.farewell()',
    ),
    'Trigger bye created successfully',
  );
  await admin.ok(`CREATE USER '${id}'`);
  await runJob(admin, `DROP USER '${id}' IMMEDIATELY`);
  assert.deepEqual(await admin.rows('SELECT kind FROM public.farewells'), [['DELETE']]);
});
