SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;
CREATE SCHEMA kept_enums;
CREATE FUNCTION kept_enums.ck_json(value bytea) RETURNS jsonb
    LANGUAGE plpgsql IMMUTABLE STRICT COST 1000
    AS $$
begin
  if substring(value for 2) <> decode('7b22', 'hex') then return null; end if;
  return convert_from(value, 'UTF8')::jsonb;
exception when data_exception or program_limit_exceeded or feature_not_supported then
  return null;
end $$;
CREATE FUNCTION kept_enums.ck_position(stored jsonb, key text, fields text[], widths integer[]) RETURNS bytea
    LANGUAGE plpgsql IMMUTABLE COST 1000
    AS $_$
declare
  codes bytea = '';
  item jsonb;
  plain text;
begin
  for n in 1 .. cardinality(fields) loop
    item = stored -> 'state' -> fields[n];
    plain = stored -> 'state' ->> fields[n];
    codes = codes || case
      when jsonb_typeof(item) = 'string'
        then substring(convert_to('t' || plain, 'UTF8') for widths[n] + 1)
      else convert_to(case
        when item = 'null' then 'a' when item = 'false' then 'b' when item = 'true' then 'c'
        when plain ~ '^-?[0-9]+$' then case
          when plain::numeric < -9223372036854775808 then 'd'
          when plain::numeric < 0
            then 'e' || lpad((plain::numeric + 9223372036854775808)::text, 19, '0')
          when plain::numeric < 9223372036854775808 then 'f' || lpad(plain, 19, '0')
          else 'g' end
        when stored -> 'state' = 'null' then '0'
        else '1' end, 'UTF8')
      end || decode('00', 'hex');
  end loop;
  return codes || convert_to(key, 'UTF8');
end $_$;
CREATE FUNCTION kept_enums.ck_values() RETURNS TABLE(kind text, key text, revision bigint, value bytea)
    LANGUAGE sql STABLE
    AS $$
  select kind, key, version, value from "kept_enums".ck_state
  where value is not null and left(kind, 1) <> '_' $$;
SET default_tablespace = '';
SET default_table_access_method = heap;
CREATE TABLE kept_enums.ck_answer (
    kind text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    id text NOT NULL COLLATE pg_catalog."C",
    expires bigint NOT NULL,
    data bytea NOT NULL
);
CREATE TABLE kept_enums.ck_claim (
    name text NOT NULL COLLATE pg_catalog."C",
    ticket bigint NOT NULL,
    owner text NOT NULL COLLATE pg_catalog."C",
    weight bigint NOT NULL,
    ttl bigint NOT NULL,
    expires bigint NOT NULL
);
CREATE VIEW kept_enums.ck_entity AS
 SELECT (ck_values.kind COLLATE "C") AS kind,
    (ck_values.key COLLATE "C") AS key,
    ck_values.revision,
        CASE
            WHEN ((stored.stored ->> 'version'::text) ~ '^[0-9]+$'::text) THEN ((stored.stored ->> 'version'::text))::numeric
            ELSE NULL::numeric
        END AS version,
    (stored.stored -> 'state'::text) AS state
   FROM kept_enums.ck_values() ck_values(kind, key, revision, value),
    LATERAL kept_enums.ck_json(ck_values.value) stored(stored);
CREATE TABLE kept_enums.ck_format (
    version bigint NOT NULL,
    id text NOT NULL COLLATE pg_catalog."C"
);
CREATE TABLE kept_enums.ck_intent (
    kind text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    id text NOT NULL COLLATE pg_catalog."C",
    message_id text NOT NULL COLLATE pg_catalog."C",
    since bigint NOT NULL
);
CREATE TABLE kept_enums.ck_limit (
    name text NOT NULL COLLATE pg_catalog."C",
    concurrency bigint NOT NULL,
    rate bigint NOT NULL,
    span bigint NOT NULL,
    per_key bigint NOT NULL,
    per_host bigint NOT NULL,
    waiting bigint NOT NULL,
    running bigint NOT NULL,
    due bigint NOT NULL,
    expires bigint NOT NULL,
    moved bigint NOT NULL,
    data text NOT NULL COLLATE pg_catalog."C"
);
CREATE TABLE kept_enums.ck_limit_line (
    name text NOT NULL COLLATE pg_catalog."C",
    limit_key text NOT NULL COLLATE pg_catalog."C",
    host text NOT NULL COLLATE pg_catalog."C",
    waiting bigint NOT NULL,
    running bigint NOT NULL,
    turn bigint NOT NULL,
    head bigint NOT NULL,
    priority bigint DEFAULT 0 NOT NULL
);
CREATE TABLE kept_enums.ck_limit_pause (
    name text NOT NULL COLLATE pg_catalog."C",
    digest text NOT NULL COLLATE pg_catalog."C",
    limit_key text NOT NULL COLLATE pg_catalog."C",
    since bigint NOT NULL
);
CREATE TABLE kept_enums.ck_limit_paused (
    name text NOT NULL COLLATE pg_catalog."C",
    paused bigint NOT NULL,
    paused_keys bigint NOT NULL
);
CREATE TABLE kept_enums.ck_lock (
    name text NOT NULL COLLATE pg_catalog."C",
    size bigint NOT NULL,
    last bigint NOT NULL
);
CREATE TABLE kept_enums.ck_post (
    kind text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    due bigint NOT NULL,
    id bigint NOT NULL,
    sender text NOT NULL COLLATE pg_catalog."C",
    posted bigint NOT NULL,
    tries bigint NOT NULL,
    error text COLLATE pg_catalog."C",
    data bytea NOT NULL
);
ALTER TABLE kept_enums.ck_post ALTER COLUMN id ADD GENERATED BY DEFAULT AS IDENTITY (
    SEQUENCE NAME kept_enums.ck_post_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE TABLE kept_enums.ck_reminder (
    kind text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    name text NOT NULL COLLATE pg_catalog."C",
    due bigint NOT NULL,
    every bigint NOT NULL,
    stamp bigint NOT NULL,
    retry bigint NOT NULL
);
CREATE TABLE kept_enums.ck_state (
    kind text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    version bigint NOT NULL,
    stamp bigint NOT NULL,
    value bytea
);
CREATE TABLE kept_enums.ck_task (
    kind text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    id bigint NOT NULL,
    name text NOT NULL COLLATE pg_catalog."C",
    task_key text NOT NULL COLLATE pg_catalog."C",
    state text NOT NULL COLLATE pg_catalog."C",
    attempt bigint NOT NULL,
    unfinished bigint NOT NULL,
    crashes bigint NOT NULL,
    data bytea NOT NULL
);
CREATE TABLE kept_enums.ck_task_outcome (
    kind text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    name text NOT NULL COLLATE pg_catalog."C",
    task_key text NOT NULL COLLATE pg_catalog."C",
    id bigint NOT NULL,
    outcome text NOT NULL COLLATE pg_catalog."C",
    at bigint NOT NULL,
    expires bigint NOT NULL,
    error_type text NOT NULL COLLATE pg_catalog."C",
    error_message text NOT NULL COLLATE pg_catalog."C",
    steps bytea NOT NULL,
    result bytea
);
CREATE TABLE kept_enums.ck_wait (
    kind text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    task bigint NOT NULL,
    step text NOT NULL COLLATE pg_catalog."C",
    name text NOT NULL COLLATE pg_catalog."C",
    holder bigint NOT NULL,
    limit_key text NOT NULL COLLATE pg_catalog."C",
    host text NOT NULL COLLATE pg_catalog."C",
    ticket bigint NOT NULL,
    since bigint NOT NULL,
    state text NOT NULL COLLATE pg_catalog."C",
    expires bigint NOT NULL,
    misses bigint NOT NULL,
    node text NOT NULL COLLATE pg_catalog."C",
    owner bigint NOT NULL,
    revision bigint NOT NULL,
    priority bigint DEFAULT 0 NOT NULL
);
INSERT INTO kept_enums.ck_answer VALUES ('subscriber', 'pro gold 0', 'c10d7ae6bb13c184d58aae20b', 1799176200000000, '\x92028102c404930300c0');
INSERT INTO kept_enums.ck_answer VALUES ('subscriber', 'pro gold 1', 'c10d7ae6bb13c184d58aae20b', 1799176200000000, '\x92038103c404930300c0');
INSERT INTO kept_enums.ck_answer VALUES ('subscriber', 'pro gold 1', 's1799175328836922+(undo) bill pro pro gold', 4611686018427387904, '\x5b226465636c61726564222c2273746570222c302c302c302c302c302c22222c22222c7b22756e646f223a2273656c662e726566756e64222c226e616d6573223a5b226e616d65222c2274696572225d2c226c696d6974223a5b226d61696c222c22676f6c64222c352c6e756c6c2c6e756c6c2c6e756c6c5d2c22756e646f6573223a2262696c6c2070726f2070726f20676f6c64222c226e756d626572223a317d5d0a226669727374220a22676f6c6422');
INSERT INTO kept_enums.ck_answer VALUES ('subscriber', 'pro gold 1', 's1799175328836922 bill pro pro gold', 4611686018427387904, '\x5b22646f6e65222c2273746570222c313739393137353332393036373539312c3430312c302c302c302c22222c22222c7b226669727374223a747275652c226e756d62657273223a5b313739393137353332383836323339342c352c302c302c302c305d2c2266756e6374696f6e223a2273656c662e62696c6c222c226f726967696e223a5b313139333534303835392c312c223866303737303065225d7d5d0a6e756c6c');
INSERT INTO kept_enums.ck_answer VALUES ('subscriber', 'pro gold 1', 's1799175328836922 pay', 4611686018427387904, '\x5b2272656a6563746564222c2273746570222c313739393137353332393036393737392c3938362c312c302c302c22556e70616964222c22676f6c64222c7b2266756e6374696f6e223a2273656c662e706179222c226174223a222f746d702f656e756d732f772f74657374732f64757261626c652f6368616e6765732f706c616e732e70793a313032222c226661696c6564223a5b305d2c226f726967696e223a5b313139333534303835392c312c22225d7d5d0a950400a872656a656374656492a872656a656374656491a4676f6c6482a474696572a4676f6c64a13da6556e70616964');
INSERT INTO kept_enums.ck_answer VALUES ('subscriber', 'pro gold 1', 's1799175328836922 untyped', 4611686018427387904, '\x5b22646f6e65222c22757064617465222c313739393137353332393037363831332c31343934382c302c302c302c22222c22222c7b2266756e6374696f6e223a226c616d626461222c226f726967696e223a5b313139333534303835392c312c22225d7d5d0a22676f6c6422');
INSERT INTO kept_enums.ck_answer VALUES ('subscriber', 'pro gold 1', 's1799175328836922 begin', 4611686018427387904, '\x5b22646f6e65222c22757064617465222c313739393137353332393039393937392c353339352c302c302c302c22222c22222c7b2266756e6374696f6e223a2273656c662e6e6f7465222c226f726967696e223a5b313139333534303835392c312c223764363664313336225d7d5d0a6e756c6c');
INSERT INTO kept_enums.ck_answer VALUES ('subscriber', 'pro gold 1', 's1799175328836922+stage', 4611686018427387904, '\x5b226f70656e222c22756e74696c222c313739393137353332393132323132302c3638352c302c302c302c22222c22222c7b226f726967696e223a5b313139333534303835392c312c22225d7d5d0a');
INSERT INTO kept_enums.ck_answer VALUES ('subscriber', 'pro gold 0', 's1799175328871244+(undo) bill pro pro gold', 4611686018427387904, '\x5b226465636c61726564222c2273746570222c302c302c302c302c302c22222c22222c7b22756e646f223a2273656c662e726566756e64222c226e616d6573223a5b226e616d65222c2274696572225d2c226c696d6974223a5b226d61696c222c22676f6c64222c352c6e756c6c2c6e756c6c2c6e756c6c5d2c22756e646f6573223a2262696c6c2070726f2070726f20676f6c64222c226e756d626572223a317d5d0a22717565756564220a22676f6c6422');
INSERT INTO kept_enums.ck_answer VALUES ('subscriber', 'pro gold 0', 's1799175328871244 bill pro pro gold', 4611686018427387904, '\x5b22646f6e65222c2273746570222c313739393137353332393231373830302c3330382c302c302c302c22222c22222c7b226669727374223a747275652c226e756d62657273223a5b313739393137353332393230393738342c352c302c302c302c305d2c2266756e6374696f6e223a2273656c662e62696c6c222c226f726967696e223a5b313139333534303835392c312c226663366331626435225d7d5d0a6e756c6c');
INSERT INTO kept_enums.ck_answer VALUES ('subscriber', 'pro gold 0', 's1799175328871244 pay', 4611686018427387904, '\x5b2272656a6563746564222c2273746570222c313739393137353332393232313236302c3936322c312c302c302c22556e70616964222c22676f6c64222c7b2266756e6374696f6e223a2273656c662e706179222c226174223a222f746d702f656e756d732f772f74657374732f64757261626c652f6368616e6765732f706c616e732e70793a313032222c226661696c6564223a5b305d2c226f726967696e223a5b313139333534303835392c312c22225d7d5d0a950400a872656a656374656492a872656a656374656491a4676f6c6482a474696572a4676f6c64a13da6556e70616964');
INSERT INTO kept_enums.ck_answer VALUES ('subscriber', 'pro gold 0', 's1799175328871244 untyped', 4611686018427387904, '\x5b22646f6e65222c22757064617465222c313739393137353332393232333234352c3239382c302c302c302c22222c22222c7b2266756e6374696f6e223a226c616d626461222c226f726967696e223a5b313139333534303835392c312c22225d7d5d0a22676f6c6422');
INSERT INTO kept_enums.ck_answer VALUES ('subscriber', 'pro gold 0', 's1799175328871244 begin', 4611686018427387904, '\x5b22646f6e65222c22757064617465222c313739393137353332393232343233342c3237312c302c302c302c22222c22222c7b2266756e6374696f6e223a2273656c662e6e6f7465222c226f726967696e223a5b313139333534303835392c312c223064653661363562225d7d5d0a6e756c6c');
INSERT INTO kept_enums.ck_answer VALUES ('subscriber', 'pro gold 0', 's1799175328871244+ship gold', 4611686018427387904, '\x5b226f70656e222c226368696c64222c313739393137353332393232353734302c3336362c302c302c302c22222c22222c7b2266756e6374696f6e223a22537562736372696265722e73686970222c226368696c64223a5b22737562736372696265722f70726f20676f6c642031222c2273686970225d2c2277616974735f666f72223a226368696c642073686970206f6620737562736372696265722f70726f20676f6c642031222c226861735f74696d656f7574223a66616c73652c226f726967696e223a5b313139333534303835392c312c223563333738666631225d7d5d0a');
INSERT INTO kept_enums.ck_answer VALUES ('subscriber', 'pro gold 1', 's1799175329232662 begin', 4611686018427387904, '\x5b22646f6e65222c22757064617465222c313739393137353332393233363136332c313535352c302c302c302c22222c22222c7b2266756e6374696f6e223a2273656c662e6e6f7465222c226f726967696e223a5b313139333534303835392c312c226533343032656165225d7d5d0a6e756c6c');
INSERT INTO kept_enums.ck_answer VALUES ('subscriber', 'pro gold 1', 's1799175329232662+stage', 4611686018427387904, '\x5b226f70656e222c22756e74696c222c313739393137353332393234303735342c3332382c302c302c302c22222c22222c7b226f726967696e223a5b313139333534303835392c312c22225d7d5d0a');
INSERT INTO kept_enums.ck_format VALUES (1, 'c60d43078b1b2d639f1585c580bdeb8b');
INSERT INTO kept_enums.ck_state VALUES ('_format', 'durable', 1, 0, '\x31');
INSERT INTO kept_enums.ck_state VALUES ('_format', 'tasks', 1, 0, '\x31');
INSERT INTO kept_enums.ck_state VALUES ('_format', 'intents', 1, 0, '\x31');
INSERT INTO kept_enums.ck_state VALUES ('_format', 'outcomes', 1, 0, '\x31');
INSERT INTO kept_enums.ck_state VALUES ('_fields', 'subscriber', 1, 0, '\x7b2274657374732e64757261626c652e6368616e6765732e706c616e732e426f6f6b73223a207b226669656c6473223a205b22666f726d73222c20227374616765222c202274696572225d2c202272657469726564223a205b5d7d2c202274657374732e64757261626c652e6368616e6765732e706c616e732e537562736372697074696f6e223a207b226669656c6473223a205b22706c616e222c202274696572225d2c202272657469726564223a205b5d7d7d');
INSERT INTO kept_enums.ck_state VALUES ('_host', '', 1799175328717673, 0, '\x');
INSERT INTO kept_enums.ck_state VALUES ('_format', 'limits', 1, 0, '\x31');
INSERT INTO kept_enums.ck_state VALUES ('_format', 'migration', 1, 0, '\x31');
INSERT INTO kept_enums.ck_state VALUES ('subscriber', 'pro gold 0', 1799175329228401, 1624318854242404935, '\x7b2276657273696f6e223a312c227374617465223a7b227374616765223a312c2274696572223a6e756c6c2c22666f726d73223a7b22666972737420626567696e73223a2274657874222c22666972737420656e6473223a2274657874222c2271756575656420626567696e73223a2274657874227d7d7d');
INSERT INTO kept_enums.ck_state VALUES ('subscriber', 'pro gold 1', 1799175329241453, 3196214158189251441, '\x7b2276657273696f6e223a312c227374617465223a7b227374616765223a302c2274696572223a6e756c6c2c22666f726d73223a7b22666972737420626567696e73223a2274657874222c226368696c6420626567696e73223a2274657874227d7d7d');
INSERT INTO kept_enums.ck_task VALUES ('subscriber', 'pro gold 1', -988992742692666408, 'buy/run', 'run-dbdf791ed21988c25ef5a6480aa62f41', 'parked', 0, 0, 0, '\x929084a4706c616ea370726fa56f72646572c7220b92ac537562736372697074696f6e82a4706c616ea370726fa474696572a4676f6c64a474696572a4676f6c64a56368696c6400');
INSERT INTO kept_enums.ck_task VALUES ('subscriber', 'pro gold 1', 1799175328836922, 'buy/undo/run/steps', '', 'running', 1, 0, 0, '\x9392a370726fc7220b92ac537562736372697074696f6e82a4706c616ea370726fa474696572a4676f6c6481a474696572a4676f6c649295a4706c616ea56f72646572a12aa474696572a56368696c64c44a72756e2d38653838356661383065646431613734383966313631316361376665343462313031303030303030303130303036363435373236356434336438c40a00000000000000000000');
INSERT INTO kept_enums.ck_task VALUES ('subscriber', 'pro gold 0', 1799175328871244, 'buy/undo/run/steps', '', 'running', 1, 0, 0, '\x939084a4706c616ea370726fa56f72646572c7220b92ac537562736372697074696f6e82a4706c616ea370726fa474696572a4676f6c64a474696572a4676f6c64a56368696c6401c44a72756e2d39643035623338623931373233336565616336656630633062376431356137323031303030303030303030303036363435373236356462333463c40a00000000000000000000');
INSERT INTO kept_enums.ck_task VALUES ('subscriber', 'pro gold 1', 1799175329232662, 'ship/run/child/steps', '["subscriber/pro gold 0",1799175328871244,"ship gold"]', 'running', 1, 0, 0, '\x9392a0c7220b92ac537562736372697074696f6e82a4706c616ea370726fa474696572a4676f6c64809291a56f72646572c44a72756e2d64623437326330386133386137646136666637353361343039396162663464353031303030303030303030303030303030303030303030303030c40a00000000000000000000');
INSERT INTO kept_enums.ck_task_outcome VALUES ('subscriber', 'pro gold 0', 'buy', '', 0, 'failed', 1799175329199798, 1801767329199801, 'Rejected', 'so that its undo runs', '\x5b5d', '\x940400a872656a656374656492a872656a656374656491b5736f20746861742069747320756e646f2072756e73');
INSERT INTO kept_enums.ck_task_outcome VALUES ('subscriber', 'pro gold 0', 'buy', 'run-1c7c7215a63b5efac988889a8e5dc9db', 1799175328870663, 'failed', 1799175329199865, 1801767329199866, 'Rejected', 'so that its undo runs', '\x5b5b2262696c6c2070726f2070726f20676f6c64222c2022646f6e65222c202273746570222c20313739393137353332393133333039302c203639342c20302c20302c20302c2022222c2022225d2c205b22706179222c202272656a6563746564222c202273746570222c20313739393137353332393135303533382c203535372c20312c20302c20302c2022556e70616964222c2022676f6c64222c207b226174223a20222f746d702f656e756d732f772f74657374732f64757261626c652f6368616e6765732f706c616e732e70793a313032222c20226661696c6564223a205b305d7d5d2c205b22756e7479706564222c2022646f6e65222c2022757064617465222c20313739393137353332393136323034302c203334322c20302c20302c20302c2022222c2022225d2c205b22626567696e222c2022646f6e65222c2022757064617465222c20313739393137353332393136393734362c203236302c20302c20302c20302c2022222c2022225d2c205b227374616765222c2022646f6e65222c2022756e74696c222c20313739393137353332393137323530302c203239382c20302c20302c20302c2022222c2022225d2c205b22656e64222c2022646f6e65222c2022757064617465222c20313739393137353332393137373836352c203332322c20302c20302c20302c2022222c2022225d2c205b2228756e646f292062696c6c2070726f2070726f20676f6c64222c2022646f6e65222c202273746570222c20313739393137353332393138353838342c20373236362c20302c20302c20302c2022222c2022225d5d', '\x940400a872656a656374656492a872656a656374656491b5736f20746861742069747320756e646f2072756e73');
SELECT pg_catalog.setval('kept_enums.ck_post_id_seq', 5, true);
ALTER TABLE ONLY kept_enums.ck_answer
    ADD CONSTRAINT ck_answer_pkey PRIMARY KEY (kind, key, id);
ALTER TABLE ONLY kept_enums.ck_claim
    ADD CONSTRAINT ck_claim_pkey PRIMARY KEY (name, ticket);
ALTER TABLE ONLY kept_enums.ck_format
    ADD CONSTRAINT ck_format_pkey PRIMARY KEY (version);
ALTER TABLE ONLY kept_enums.ck_intent
    ADD CONSTRAINT ck_intent_pkey PRIMARY KEY (kind, key, id);
ALTER TABLE ONLY kept_enums.ck_limit_line
    ADD CONSTRAINT ck_limit_line_pkey PRIMARY KEY (name, limit_key, host);
ALTER TABLE ONLY kept_enums.ck_limit_pause
    ADD CONSTRAINT ck_limit_pause_pkey PRIMARY KEY (name, digest);
ALTER TABLE ONLY kept_enums.ck_limit_paused
    ADD CONSTRAINT ck_limit_paused_pkey PRIMARY KEY (name);
ALTER TABLE ONLY kept_enums.ck_limit
    ADD CONSTRAINT ck_limit_pkey PRIMARY KEY (name);
ALTER TABLE ONLY kept_enums.ck_lock
    ADD CONSTRAINT ck_lock_pkey PRIMARY KEY (name);
ALTER TABLE ONLY kept_enums.ck_post
    ADD CONSTRAINT ck_post_pkey PRIMARY KEY (kind, key, due, id);
ALTER TABLE ONLY kept_enums.ck_reminder
    ADD CONSTRAINT ck_reminder_pkey PRIMARY KEY (kind, key, name);
ALTER TABLE ONLY kept_enums.ck_state
    ADD CONSTRAINT ck_state_pkey PRIMARY KEY (kind, key);
ALTER TABLE ONLY kept_enums.ck_task_outcome
    ADD CONSTRAINT ck_task_outcome_pkey PRIMARY KEY (kind, key, name, task_key);
ALTER TABLE ONLY kept_enums.ck_task
    ADD CONSTRAINT ck_task_pkey PRIMARY KEY (kind, key, id);
ALTER TABLE ONLY kept_enums.ck_wait
    ADD CONSTRAINT ck_wait_pkey PRIMARY KEY (kind, key, task, step, name, holder);
CREATE INDEX ck_answer_expires ON kept_enums.ck_answer USING btree (expires) WHERE ((expires + 0) < '4611686018427387904'::bigint);
CREATE INDEX ck_limit_turn ON kept_enums.ck_limit_line USING btree (name, host, turn) WHERE (turn > 0);
CREATE INDEX ck_limit_urgent ON kept_enums.ck_limit_line USING btree (name, host, priority DESC, turn) WHERE ((priority > 0) AND ((turn + 0) > 0));
CREATE INDEX ck_outcome_expires ON kept_enums.ck_task_outcome USING btree (expires) WHERE ((expires + 0) < '4611686018427387904'::bigint);
CREATE INDEX ck_outcome_failed ON kept_enums.ck_task_outcome USING btree (kind, key, id) WHERE (outcome = 'failed'::text);
CREATE INDEX ck_post_due ON kept_enums.ck_post USING btree (((due + 0)));
CREATE INDEX ck_post_sql ON kept_enums.ck_post USING btree (kind, key) WHERE ((sender = 'sql'::text) AND (due = 0));
CREATE INDEX ck_post_sql_id ON kept_enums.ck_post USING btree (id) WHERE ((sender = 'sql'::text) AND (due = 0));
CREATE INDEX ck_reminder_retry ON kept_enums.ck_reminder USING btree (kind, retry);
CREATE INDEX ck_wait_lease ON kept_enums.ck_wait USING btree (name) WHERE (expires > 0);
CREATE INDEX ck_wait_since ON kept_enums.ck_wait USING btree (name, since) WHERE (state = 'waiting'::text);
CREATE INDEX ck_wait_ticket ON kept_enums.ck_wait USING btree (name, limit_key, host, ticket) WHERE (expires = 0);
CREATE INDEX ck_wait_urgent ON kept_enums.ck_wait USING btree (name, limit_key, host, priority DESC, ticket) WHERE ((priority > 0) AND ((expires + 0) = 0));
