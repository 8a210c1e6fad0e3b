BEGIN TRANSACTION;
CREATE TABLE ck_answer (
  kind text not null,
  key text not null,
  id text not null,
  expires integer not null,
  data blob not null,
  primary key (kind, key, id)
) strict;
INSERT INTO "ck_answer" VALUES('tasks.default','380b2234-5e4f-4ef9-a59a-6a799cfe10eb','s1798886905144758+run_after',4611686018427387904,X'5B226F70656E222C22736C656570222C313739383838363930353135393834382C3338362C302C313739383838363931353038353039342C302C22222C22222C7B226162736F6C757465223A747275652C226F726967696E223A5B3334383830363533332C312C22225D7D5D0A');
INSERT INTO "ck_answer" VALUES('tasks.default','29e350a0-604b-472d-97bd-9ed5d8e57c1b','s1798886905159540+run_after',4611686018427387904,X'5B226F70656E222C22736C656570222C313739383838363930353137323933302C3234392C302C373235383131383430303030303030302C302C22222C22222C7B226162736F6C757465223A747275652C226F726967696E223A5B3334383830363533332C312C22225D7D5D0A');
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
INSERT INTO "ck_format" VALUES(1,'2a66c9d5ed642a14535a7a5d7fb5f894');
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
INSERT INTO "ck_post" VALUES('tasks.mail','5e3fd20f-ac66-4b01-a504-6d09c1e57c5d',0,5,'sql',1798886906059017,0,NULL,X'97A372756EA6636C69656E74A373716C81B5636C75737465726B69742E706172616D6574657273BB72756E2070617468207072696F726974792072756E5F616674657293AE73686F702E6A6F62732E6D61696C03C080D92472756E2D6663393366393965363764343565643835393735393334616531373138386431');
INSERT INTO "ck_post" VALUES('tasks.default','a678c009-cd2a-4c1f-adf9-d242e27fcc62',0,6,'sql',1798886906068995,0,NULL,X'97A372756EA6636C69656E74A373716C81B5636C75737465726B69742E706172616D6574657273BB72756E2070617468207072696F726974792072756E5F616674657293AE73686F702E6A6F62732E6D61696C01C72204D920323032372D30312D30325431303A34383A33352E3038353039342B30303A303080D92472756E2D3037323935353636306166323566383034353637326430383362316264353133');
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
INSERT INTO "ck_state" VALUES('_host','',1798886902142265,0,X'');
INSERT INTO "ck_state" VALUES('_every','prune default',1798886902178424,2851117207667148610,X'88A3647565CF00066413FECB76EAA769735F6F70656EC2A7617474656D707400A5746F6B656E00A5726574727900A66D697373656400A5656E64656400A56572726F72A0');
INSERT INTO "ck_state" VALUES('_schedule','prune default',1798886902183637,1146100897911173038,X'82A87363686564756C65A8333630302E302073A573696E636500');
INSERT INTO "ck_state" VALUES('_format','migration',1,0,X'31');
INSERT INTO "ck_state" VALUES('tasks.default','73ef4326-4a13-4c8b-8181-dfee9ca58dd6',1798886904784066,8007860320320570375,NULL);
INSERT INTO "ck_state" VALUES('tasks.default','a8c97f9a-5bee-498d-9106-b685096706f3',1798886905065523,7185135880883426542,NULL);
INSERT INTO "ck_state" VALUES('tasks.default','380b2234-5e4f-4ef9-a59a-6a799cfe10eb',1798886905165465,4236713739605441892,X'7B2276657273696F6E223A312C227374617465223A6E756C6C7D');
INSERT INTO "ck_state" VALUES('tasks.default','29e350a0-604b-472d-97bd-9ed5d8e57c1b',1798886905178297,332962369305382382,X'7B2276657273696F6E223A312C227374617465223A6E756C6C7D');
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
INSERT INTO "ck_task" VALUES('tasks.default','380b2234-5e4f-4ef9-a59a-6a799cfe10eb',1798886905144758,'run/run/steps','','running',1,0,0,X'9393AE73686F702E6A6F62732E6D61696C01C72204D920323032372D30312D30325431303A34383A33352E3038353039342B30303A3030809293A470617468A87072696F72697479A972756E5F6166746572C44A72756E2D61616661316130643338666566383661323034376166643532393363656130313031303030303030303030303030303030303030303030303030C40A00000000000000000000');
INSERT INTO "ck_task" VALUES('tasks.default','29e350a0-604b-472d-97bd-9ed5d8e57c1b',1798886905159540,'run/run/steps','','running',1,0,0,X'9393AE73686F702E6A6F62732E6D61696C01C71A04B9323230302D30312D30315430303A30303A30302B30303A3030809293A470617468A87072696F72697479A972756E5F6166746572C44A72756E2D62653063316135326661316230396163376363643931386164373539383162383031303030303030303030303030303030303030303030303030C40A00000000000000000000');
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
INSERT INTO "ck_task_outcome" VALUES('tasks.default','73ef4326-4a13-4c8b-8181-dfee9ca58dd6','run','',0,'done',1798886904779659,1798973304779663,'','',X'5B5D',X'6E756C6C');
INSERT INTO "ck_task_outcome" VALUES('tasks.default','73ef4326-4a13-4c8b-8181-dfee9ca58dd6','run','run-a78bf4d937e6213c4453db6c14b7e656',1798886903185888,'done',1798886904779704,1798973304779705,'','',X'5B5B2273686F702E6A6F62732E6563686F222C2022646F6E65222C202273746570222C20313739383838363930333331383831342C20313434333736322C20302C20302C20302C2022222C2022225D5D',X'6E756C6C');
INSERT INTO "ck_task_outcome" VALUES('tasks.default','a8c97f9a-5bee-498d-9106-b685096706f3','run','',0,'failed',1798886905059560,1801478905059562,'Rejected','shop.jobs.flaky: OSError: no route',X'5B5D',X'940400A872656A656374656492A872656A656374656491D92273686F702E6A6F62732E666C616B793A204F534572726F723A206E6F20726F757465');
INSERT INTO "ck_task_outcome" VALUES('tasks.default','a8c97f9a-5bee-498d-9106-b685096706f3','run','run-af2b1b5040695eb8c4dda92f95ba8866',1798886904992378,'failed',1798886905059605,1801478905059606,'Rejected','shop.jobs.flaky: OSError: no route',X'5B5B2273686F702E6A6F62732E666C616B79222C202272656A6563746564222C202273746570222C20313739383838363930353032343432372C2032303832372C20312C20302C20302C202252656A6563746564222C202273686F702E6A6F62732E666C616B793A204F534572726F723A206E6F20726F757465222C207B226661696C6564223A205B32305D7D5D5D',X'940400A872656A656374656492A872656A656374656491D92273686F702E6A6F62732E666C616B793A204F534572726F723A206E6F20726F757465');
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
CREATE TABLE "clusterkit_taskrecord" ("id" char(32) NOT NULL PRIMARY KEY, "path" text NOT NULL, "backend" varchar(128) NOT NULL, "queue_name" varchar(128) NOT NULL, "priority" smallint NOT NULL, "run_after" datetime NULL, "status" varchar(10) NOT NULL, "enqueued_at" datetime NOT NULL, "started_at" datetime NULL, "last_attempted_at" datetime NULL, "finished_at" datetime NULL, "failures" integer NOT NULL, "args" text NOT NULL, "kwargs" text NOT NULL, "return_value" text NOT NULL, "errors" text NOT NULL, "worker_ids" text NOT NULL);
INSERT INTO "clusterkit_taskrecord" VALUES('73ef43264a134c8b8181dfee9ca58dd6','shop.jobs.echo','default','default',0,NULL,'SUCCESSFUL','2027-01-02 10:48:22.690297','2027-01-02 10:48:24.750060','2027-01-02 10:48:24.750060','2027-01-02 10:48:24.754139',0,'["done"]','{"to": "M\u00fcller"}','[["done"], {"to": "M\u00fcller"}]','[]','["one"]');
INSERT INTO "clusterkit_taskrecord" VALUES('a8c97f9a5bee498d9106b685096706f3','shop.jobs.flaky','default','default',0,NULL,'FAILED','2027-01-02 10:48:24.955135','2027-01-02 10:48:25.034347','2027-01-02 10:48:25.034347','2027-01-02 10:48:25.038728',1,'[1]','{}','null','[{"exception_class_path": "builtins.OSError", "traceback": "Traceback (most recent call last):\n  File \"worker.py\", line 84, in _run_attempt\n    return_value = _call(pipe, result)\n                   ^^^^^^^^^^^^^^^^^^^\n  File \"worker.py\", line 96, in _call\n    value = task.call(*context, *result.args, **result.kwargs)\n            ^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^^\n  File \"base.py\", line 165, in call\n    return self.func(*args, **kwargs)\n           ^^^^^^^^^^^^^^^^^^^^^^^^^^\n  File \"jobs.py\", line 100, in flaky\n    raise OSError(text)\nOSError: no route\n"}]','["one"]');
INSERT INTO "clusterkit_taskrecord" VALUES('380b22345e4f4ef9a59a6a799cfe10eb','shop.jobs.mail','default','default',0,'2027-01-02 10:48:35.085094','READY','2027-01-02 10:48:25.090469',NULL,NULL,NULL,0,'["due"]','{}','null','[]','[]');
INSERT INTO "clusterkit_taskrecord" VALUES('29e350a0604b472d97bd9ed5d8e57c1b','shop.jobs.mail','default','default',0,'2200-01-01 00:00:00','READY','2027-01-02 10:48:25.115291',NULL,NULL,NULL,0,'["asleep"]','{}','null','[]','[]');
INSERT INTO "clusterkit_taskrecord" VALUES('5e3fd20fac664b01a5046d09c1e57c5d','shop.jobs.mail','default','mail',60,NULL,'READY','2027-01-02 10:48:26.056855',NULL,NULL,NULL,0,'["posted"]','{}','null','[]','[]');
INSERT INTO "clusterkit_taskrecord" VALUES('a678c009cd2a4c1fadf9d242e27fcc62','shop.jobs.mail','default','default',0,'2027-01-02 10:48:35.085094','READY','2027-01-02 10:48:26.068489',NULL,NULL,NULL,0,'["deferred"]','{}','null','[]','[]');
CREATE TABLE "django_migrations" ("id" integer NOT NULL PRIMARY KEY AUTOINCREMENT, "app" varchar(255) NOT NULL, "name" varchar(255) NOT NULL, "applied" datetime NOT NULL);
INSERT INTO "django_migrations" VALUES(1,'clusterkit','0001_initial','2027-01-02 10:48:19.674630');
INSERT INTO "django_migrations" VALUES(2,'clusterkit','0002_store','2027-01-02 10:48:19.792897');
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
INSERT INTO "sqlite_sequence" VALUES('django_migrations',2);
INSERT INTO "sqlite_sequence" VALUES('ck_post',6);
COMMIT;
