-- A task tracker and a shop. The tables cover the common types, constraints and rules.
CREATE NAMESPACE work;

CREATE TABLE work.projects (id INT PRIMARY KEY, name TEXT NOT NULL UNIQUE, tasks BIGINT NOT NULL DEFAULT 0);
CREATE TABLE work.staff (user_id TEXT, project INT REFERENCES work.projects, PRIMARY KEY (user_id, project));
CREATE INDEX ON work.staff (project);
CREATE TABLE work.tasks (
  id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(),
  project INT NOT NULL REFERENCES work.projects,
  author TEXT NOT NULL DEFAULT CURRENT_USER(),
  title TEXT NOT NULL CHECK (length(title) BETWEEN 1 AND 200),
  priority INT NOT NULL DEFAULT 0,
  done BOOLEAN NOT NULL DEFAULT false,
  details JSONB,
  created_at TIMESTAMPTZ NOT NULL DEFAULT now()
) WITH (OWNER_COLUMN = 'author');
CREATE INDEX ON work.tasks (project, id);
CREATE TABLE work.activity (
  user_id TEXT, project INT, task BIGINT NOT NULL, events INT NOT NULL, PRIMARY KEY (user_id, project)
);

CREATE POLICY own ON work.staff FOR SELECT USING (user_id = CURRENT_USER());
CREATE POLICY own ON work.activity USING (user_id = CURRENT_USER());
CREATE POLICY staff ON work.projects FOR SELECT
  USING (id IN (SELECT project FROM work.staff WHERE user_id = CURRENT_USER()));
CREATE POLICY staff ON work.tasks
  USING (project IN (SELECT project FROM work.staff WHERE user_id = CURRENT_USER()));

CREATE FUNCTION work.trim_title() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  NEW.title := trim(NEW.title);
  RETURN NEW;
END $$;
CREATE TRIGGER trim_title BEFORE INSERT ON work.tasks FOR EACH ROW EXECUTE FUNCTION work.trim_title();

CREATE FUNCTION work.count_task() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
  IF TG_OP = 'DELETE' THEN
    UPDATE work.projects SET tasks = tasks - 1 WHERE id = OLD.project;
    RETURN NULL;
  END IF;
  UPDATE work.projects SET tasks = tasks + 1 WHERE id = NEW.project;
  INSERT INTO work.activity SELECT user_id, project, NEW.id, 1 FROM work.staff WHERE project = NEW.project
    ON CONFLICT (user_id, project) DO UPDATE SET task = excluded.task, events = activity.events + 1;
  RETURN NULL;
END $$;
CREATE TRIGGER count_task AFTER INSERT OR DELETE ON work.tasks FOR EACH ROW EXECUTE FUNCTION work.count_task();

CREATE FUNCTION work.open_tasks(p INT) RETURNS BIGINT LANGUAGE sql AS $$
  SELECT count(*) FROM (SELECT done FROM work.tasks WHERE project = p ORDER BY id DESC LIMIT 20) t WHERE NOT done;
$$;
GRANT EXECUTE ON FUNCTION work.open_tasks TO authenticated;

CREATE TOPIC work.new_tasks;
ALTER TOPIC work.new_tasks ADD SOURCE work.tasks ON INSERT;

CREATE USER TABLE work.notes (
  id BIGINT PRIMARY KEY, folder INT NOT NULL, body TEXT, score DOUBLE PRECISION, edited_at TIMESTAMPTZ DEFAULT now()
);
CREATE INDEX ON work.notes (folder, id);
CREATE USER TABLE work.pages (id SERIAL PRIMARY KEY, body TEXT);
CREATE INDEX ON work.pages USING text (body);

CREATE TABLE work.products (id INT PRIMARY KEY, name TEXT NOT NULL, price NUMERIC(10, 2) NOT NULL, stock INT NOT NULL);
CREATE TABLE work.orders (
  id BIGSERIAL PRIMARY KEY,
  reference UUID NOT NULL DEFAULT gen_random_uuid(),
  customer INT NOT NULL,
  product INT NOT NULL REFERENCES work.products,
  quantity INT NOT NULL,
  placed_at TIMESTAMP NOT NULL DEFAULT now()
);
CREATE INDEX ON work.orders (customer);
INSERT INTO work.products SELECT i, 'product ' || i, 1 + i % 90 / 4.0, 1000000 FROM generate_series(0, 499) g(i);
