BEGIN TRANSACTION;
CREATE TABLE ck_answer (
  kind text not null,
  key text not null,
  id text not null,
  expires integer not null,
  data blob not null,
  primary key (kind, key, id)
) strict;
CREATE TABLE ck_claim (
  name text not null,
  ticket integer not null,
  owner text not null,
  weight integer not null,
  ttl integer not null,
  expires integer not null,
  primary key (name, ticket)
) strict, without rowid;
CREATE TABLE ck_format (
  version integer not null primary key,
  id text not null
) strict, without rowid;
INSERT INTO "ck_format" VALUES(1,'0278e26f9c1d37c8e83ba067ded79a50');
CREATE TABLE ck_intent (
  kind text not null,
  key text not null,
  id text not null,
  message_id text not null,
  since integer not null,
  primary key (kind, key, id)
) strict, without rowid;
CREATE TABLE ck_limit (
  name text not null,
  concurrency integer not null,
  rate integer not null,
  span integer not null,
  per_key integer not null,
  per_host integer not null,
  waiting integer not null,
  running integer not null,
  due integer not null,
  expires integer not null,
  moved integer not null,
  data text not null,
  primary key (name)
) strict;
INSERT INTO "ck_limit" VALUES('tasks.default',0,0,0,0,4,0,2,0,1123404683,1798990299761912,'[4, 2, [], {"one": [0, 2, 4]}, 1798990299761912, 0, false]');
CREATE TABLE ck_limit_line (
  name text not null,
  limit_key text not null,
  host text not null,
  waiting integer not null,
  running integer not null,
  turn integer not null,
  head integer not null, priority integer not null default 0,
  primary key (name, limit_key, host)
) strict, without rowid;
INSERT INTO "ck_limit_line" VALUES('tasks.default','','one',0,2,0,1,1);
CREATE TABLE ck_limit_pause (
  name text not null,
  digest text not null,
  limit_key text not null,
  since integer not null,
  primary key (name, digest)
) strict, without rowid;
CREATE TABLE ck_limit_paused (
  name text not null primary key,
  paused integer not null,
  paused_keys integer not null
) strict, without rowid;
CREATE TABLE ck_lock (
  name text not null primary key,
  size integer not null,
  last integer not null
) strict, without rowid;
CREATE TABLE ck_log (
  kind text not null,
  key text not null,
  name text not null,
  generation integer not null,
  first integer not null,
  last integer not null,
  declared text not null,
  primary key (kind, key, name, generation)
) strict, without rowid;
CREATE TABLE ck_log_entry (
  kind text not null,
  key text not null,
  name text not null,
  generation integer not null,
  number integer not null,
  at integer not null,
  data blob not null,
  primary key (kind, key, name, generation, number)
) strict;
CREATE TABLE ck_log_removal (
  id integer primary key autoincrement,
  due integer not null,
  kind text not null,
  key text not null,
  name text not null,
  generation integer not null,
  first integer not null,
  last integer not null,
  unique (id)
) strict;
CREATE TABLE ck_post (
  kind text not null,
  key text not null,
  due integer not null,
  id integer primary key autoincrement,
  sender text not null,
  posted integer not null,
  tries integer not null,
  error text,
  data blob not null,
  unique (kind, key, due, id)
) strict;
CREATE TABLE ck_reminder (
  kind text not null,
  key text not null,
  name text not null,
  due integer not null,
  every integer not null,
  stamp integer not null,
  retry integer not null,
  primary key (kind, key, name)
) strict, without rowid;
CREATE TABLE ck_state (
  kind text not null,
  key text not null,
  version integer not null,
  stamp integer not null,
  value blob,
  primary key (kind, key)
) strict;
INSERT INTO "ck_state" VALUES('_format','durable',1,0,X'31');
INSERT INTO "ck_state" VALUES('_format','tasks',1,0,X'31');
INSERT INTO "ck_state" VALUES('_format','logs',1,0,X'31');
INSERT INTO "ck_state" VALUES('_format','intents',1,0,X'31');
INSERT INTO "ck_state" VALUES('_format','outcomes',1,0,X'31');
INSERT INTO "ck_state" VALUES('_format','limits',1,0,X'31');
INSERT INTO "ck_state" VALUES('_host','',1798990298695111,0,X'');
INSERT INTO "ck_state" VALUES('_host','one 2b2d0dcba16d76b8',1798990298695265,0,X'7B2261646472657373223A226F6E65403132372E302E302E313A3433353439222C2272696E67223A2272696E67222C2270726F63657373223A22656C736577686572652F31222C2270617469656E6365223A352E352C227461736B73223A7B227461736B732E64656661756C74223A5B22312F72756E225D2C227461736B732E6D61696C223A5B22312F72756E225D7D2C22776F726B73223A5B227461736B732E64656661756C74222C227461736B732E6D61696C225D2C2261736B73223A66616C73652C226C6F7374223A5B5D2C227761697473223A5B5D7D');
INSERT INTO "ck_state" VALUES('_pulse','one 4fe6d9476b7e8ca8',1,1798990300761993,X'7B2270726F63657373223A22656C736577686572652F31222C2269735F73746F7070696E67223A66616C73657D');
INSERT INTO "ck_state" VALUES('_every','prune default',1798990298768976,613976979117181107,X'88A3647565CF0006642C11B643C2A769735F6F70656EC2A7617474656D707400A5746F6B656E00A5726574727900A66D697373656400A5656E64656400A56572726F72A0');
INSERT INTO "ck_state" VALUES('_schedule','prune default',1798990298773171,2071126823429557459,X'82A87363686564756C65A8333630302E302073A573696E636500');
INSERT INTO "ck_state" VALUES('_format','migration',1,0,X'31');
INSERT INTO "ck_state" VALUES('_orphan','040f7e46-42d4-4292-af43-0ca62dae0f45',1,1798990300766316,X'7B226B696E64223A20227461736B732E64656661756C74222C202270617468223A202273686F702E6A6F62732E686F6C64222C2022636C61696D223A20226F6E6520346665366439343736623765386361382F33343037333831323633333236303538343237227D');
CREATE TABLE ck_task (
  kind text not null,
  key text not null,
  id integer not null,
  name text not null,
  task_key text not null,
  state text not null,
  attempt integer not null,
  unfinished integer not null,
  crashes integer not null,
  data blob not null,
  primary key (kind, key, id)
) strict;
CREATE TABLE ck_task_outcome (
  kind text not null,
  key text not null,
  name text not null,
  task_key text not null,
  id integer not null,
  outcome text not null,
  at integer not null,
  expires integer not null,
  error_type text not null,
  error_message text not null,
  steps blob not null,
  result blob,
  primary key (kind, key, name, task_key)
) strict;
CREATE TABLE ck_wait (
  kind text not null,
  key text not null,
  task integer not null,
  step text not null,
  name text not null,
  holder integer not null,
  limit_key text not null,
  host text not null,
  ticket integer not null,
  since integer not null,
  state text not null,
  expires integer not null,
  misses integer not null,
  node text not null,
  owner integer not null,
  revision integer not null, priority integer not null default 0,
  primary key (kind, key, task, step, name, holder)
) strict, without rowid;
INSERT INTO "ck_wait" VALUES('tasks.default','workers',0,'shift 28f3b87abe87','tasks.default',2559933283657311699,'','one',1,1798990299761912,'held',1123404683,0,'one',2559933283657311699,0,1);
INSERT INTO "ck_wait" VALUES('tasks.default','workers',0,'shift 28f3b87abe88','tasks.default',3407381263326058427,'','one',2,1798990299761912,'held',1123404683,0,'one',3407381263326058427,0,1);
CREATE TABLE "clusterkit_taskrecord" ("id" char(32) NOT NULL PRIMARY KEY, "path" text NOT NULL, "backend" varchar(128) NOT NULL, "queue_name" varchar(128) NOT NULL, "priority" smallint NOT NULL, "run_after" datetime NULL, "status" varchar(10) NOT NULL, "enqueued_at" datetime NOT NULL, "started_at" datetime NULL, "last_attempted_at" datetime NULL, "finished_at" datetime NULL, "failures" integer NOT NULL, "args" text NOT NULL, "kwargs" text NOT NULL, "return_value" text NOT NULL, "errors" text NOT NULL, "worker_ids" text NOT NULL, "due" bigint NULL, "claim" text NULL, "problem" text NULL, "misses" integer NULL);
INSERT INTO "clusterkit_taskrecord" VALUES('12318ec64e4848109380655159cb3d79','shop.jobs.echo','default','default',0,NULL,'SUCCESSFUL','2027-01-03 15:31:38.907561','2027-01-03 15:31:39.507720','2027-01-03 15:31:39.507720','2027-01-03 15:31:39.513644',0,'["done"]','{"to": "M\u00fcller"}','[["done"], {"to": "M\u00fcller"}]','[]','["one"]',NULL,NULL,NULL,NULL);
INSERT INTO "clusterkit_taskrecord" VALUES('fc31e0e71f0a4df2855262d9d28ae086','shop.jobs.flaky','default','default',0,NULL,'FAILED','2027-01-03 15:31:39.529812','2027-01-03 15:31:39.576038','2027-01-03 15:31:39.576038','2027-01-03 15:31:39.577679',1,'[1]','{}','null','[{"exception_class_path": "builtins.OSError", "traceback": "Traceback (most recent call last):\n  File \"worker.py\", line 131, in _run\n    value = task.call(*context, *result.args, **result.kwargs)\n            ^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^\n  File \"base.py\", line 165, in call\n    return self.func(*args, **kwargs)\n           ^^^^^^^^^^^^^^^^^^^^^^^^^^\n  File \"jobs.py\", line 100, in flaky\n    raise OSError(text)\nOSError: no route\n"}]','["one"]',NULL,NULL,'OSError: no route',NULL);
INSERT INTO "clusterkit_taskrecord" VALUES('fc1e424e93914ee7beaa78389bcafe69','shop.jobs.mail','default','default',0,'2200-01-01 00:00:00','READY','2027-01-03 15:31:39.588454',NULL,NULL,NULL,0,'["asleep"]','{}','null','[]','[]',7258118400000000,NULL,NULL,NULL);
INSERT INTO "clusterkit_taskrecord" VALUES('9f84fc65e8644117a084a95be3cbc1d5','shop.jobs.postpone','default','default',0,NULL,'READY','2027-01-03 15:31:39.598546','2027-01-03 15:31:39.669506','2027-01-03 15:31:39.669506',NULL,0,'[1, 1576800000.0]','{}','null','[{"exception_class_path": "clusterkit.errors.RetryAfter", "traceback": "Traceback (most recent call last):\n  File \"worker.py\", line 131, in _run\n    value = task.call(*context, *result.args, **result.kwargs)\n            ^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^\n  File \"base.py\", line 165, in call\n    return self.func(*args, **kwargs)\n           ^^^^^^^^^^^^^^^^^^^^^^^^^^\n  File \"jobs.py\", line 119, in postpone\n    raise RetryAfter(seconds)\nclusterkit.errors.RetryAfter: 1576800000.0\n"}]','["one"]',3375790299673985,NULL,'clusterkit.errors.RetryAfter: 1576800000.0',NULL);
INSERT INTO "clusterkit_taskrecord" VALUES('0483b36445d44d17ad4011e1bb2dbac4','shop.jobs.hold','default','default',0,NULL,'RUNNING','2027-01-03 15:31:39.682804','2027-01-03 15:31:39.768025','2027-01-03 15:31:39.768025',NULL,0,'["running"]','{}','null','[]','["one"]',1798990299681991,'one 4fe6d9476b7e8ca8/2559933283657311699',NULL,NULL);
INSERT INTO "clusterkit_taskrecord" VALUES('b22ec3c97f784f2d9721a12583c183ed','shop.jobs.mail','default','mail',0,NULL,'READY','2027-01-03 15:31:40.811536',NULL,NULL,NULL,0,'["waiting"]','{}','null','[]','[]',1798990300811013,NULL,NULL,NULL);
INSERT INTO "clusterkit_taskrecord" VALUES('e3322c4960b44ffb9e822366bf83863d','shop.jobs.mail','default','mail',60,NULL,'READY','2027-01-03 15:31:40.822092',NULL,NULL,NULL,0,'["urgent"]','{}','null','[]','[]',1798990300821997,NULL,NULL,NULL);
CREATE TABLE "django_migrations" ("id" integer NOT NULL PRIMARY KEY AUTOINCREMENT, "app" varchar(255) NOT NULL, "name" varchar(255) NOT NULL, "applied" datetime NOT NULL);
INSERT INTO "django_migrations" VALUES(1,'clusterkit','0001_initial','2027-01-03 15:31:37.364171');
INSERT INTO "django_migrations" VALUES(2,'clusterkit','0002_store','2027-01-03 15:31:37.402576');
INSERT INTO "django_migrations" VALUES(3,'clusterkit','0003_queue','2027-01-03 15:31:37.419405');
CREATE TABLE "shop_order" ("id" integer NOT NULL PRIMARY KEY AUTOINCREMENT);
CREATE INDEX "clusterkit_taskrecord_finished_at_c9907ada" ON "clusterkit_taskrecord" ("finished_at");
CREATE INDEX ck_state_deleted on ck_state (kind, key) where value is null;
CREATE INDEX ck_reminder_retry on ck_reminder (kind, retry);
CREATE INDEX ck_post_due on ck_post ((due + 0));
CREATE INDEX ck_outcome_expires on ck_task_outcome (expires) where expires + 0 < 4611686018427387904;
CREATE INDEX ck_outcome_failed on ck_task_outcome (kind, key, id) where outcome = 'failed';
CREATE INDEX ck_limit_turn on ck_limit_line (name, host, turn) where turn > 0;
CREATE INDEX ck_wait_ticket on ck_wait (name, limit_key, host, ticket) where expires = 0;
CREATE INDEX ck_wait_since on ck_wait (name, since) where state = 'waiting';
CREATE INDEX ck_wait_lease on ck_wait (name) where expires > 0;
CREATE INDEX ck_answer_expires on ck_answer (expires) where expires + 0 < 4611686018427387904;
CREATE INDEX ck_post_sql on ck_post (kind, key) where sender = 'sql' and due = 0;
CREATE INDEX ck_post_sql_id on ck_post (id) where sender = 'sql' and due = 0;
CREATE INDEX ck_log_number on ck_log_entry (kind, key, name, number);
CREATE INDEX ck_task_active on ck_task (kind, key, id) where state <> 'parked';
CREATE INDEX ck_answer_failing on ck_answer (kind, key, id) where expires + 0 = 4611686018427387903;
CREATE INDEX ck_task_parked on ck_task (kind, name) where state || '' = 'parked';
CREATE INDEX ck_reminder_alarm on ck_reminder (kind, (case when retry > due then retry else 0 end), stamp) where substr(kind, length(kind) - 5) = '/tasks';
CREATE INDEX ck_task_line on ck_task (kind, name) where id + 0 < 0;
CREATE INDEX "clusterkit_task_waiting" ON "clusterkit_taskrecord" ("backend", "queue_name", "priority" DESC, "due", "enqueued_at") WHERE ("claim" IS NULL AND "due" IS NOT NULL AND "status" = 'READY');
CREATE INDEX "clusterkit_task_claimed" ON "clusterkit_taskrecord" ("due") WHERE "claim" IS NOT NULL;
CREATE INDEX "clusterkit_task_failing" ON "clusterkit_taskrecord" ("backend", "queue_name", "id") WHERE "problem" IS NOT NULL;
CREATE INDEX "clusterkit_task_unfinished" ON "clusterkit_taskrecord" ("backend", "queue_name", "id") WHERE "finished_at" IS NULL;
CREATE INDEX "clusterkit_task_held" ON "clusterkit_taskrecord" ("backend", "queue_name") WHERE ("misses" >= 5 AND "status" = 'READY');
CREATE VIEW ck_entity as
  select kind, key, revision, json_extract(stored, '$.version') as version,
    iif(stored is null, null, json_quote(json_extract(stored, '$.state'))) as state
  from (select kind, key, version as revision,
      iif(substr(value, 1, 2) = x'7b22' and json_valid(cast(value as text)),
        cast(value as text), null) as stored
    from ck_state where value is not null and substr(kind, 1, 1) <> '_');
CREATE INDEX ck_limit_urgent on ck_limit_line
  (name, host, priority desc, turn) where priority > 0 and turn + 0 > 0;
CREATE INDEX ck_wait_urgent on ck_wait
  (name, limit_key, host, priority desc, ticket) where priority > 0 and expires + 0 = 0;
DELETE FROM "sqlite_sequence";
INSERT INTO "sqlite_sequence" VALUES('django_migrations',3);
INSERT INTO "sqlite_sequence" VALUES('ck_post',0);
COMMIT;
