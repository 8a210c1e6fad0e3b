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
CREATE SCHEMA kept_logs;
CREATE FUNCTION kept_logs.ck_json(value bytea) RETURNS jsonb
    LANGUAGE plpgsql IMMUTABLE STRICT COST 1000
    AS $$
begin
  if substring(value for 2) <> decode('7b22', 'hex') then return null; end if;
  return convert_from(value, 'UTF8')::jsonb;
exception when data_exception or program_limit_exceeded or feature_not_supported then
  return null;
end $$;
CREATE FUNCTION kept_logs.ck_log_values() RETURNS TABLE(kind text, key text, log text, number bigint, at bigint, data bytea)
    LANGUAGE sql STABLE
    AS $$
  select kind, key, name as log, number, at, data
  from "kept_logs".ck_log join "kept_logs".ck_log_entry using (kind, key, name, generation)
  where number between first and last and ((select 1 from "kept_logs".ck_reminder anchor where anchor.kind = "kept_logs".ck_log.kind || '/next'
      and anchor.name = cast("kept_logs".ck_log.generation as text) and anchor.key = "kept_logs".ck_log.key || chr(10) || chr(10)) is not null
    or (select 1 from "kept_logs".ck_reminder anchor where anchor.kind = "kept_logs".ck_log.kind || '/next'
      and anchor.name = cast("kept_logs".ck_log.generation as text) and anchor.key = "kept_logs".ck_log.key) is null) $$;
CREATE FUNCTION kept_logs.ck_position(stored jsonb, key text, fields text[], widths integer[]) RETURNS bytea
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
CREATE FUNCTION kept_logs.ck_values() RETURNS TABLE(kind text, key text, revision bigint, value bytea)
    LANGUAGE sql STABLE
    AS $$
  select kind, key, version, value from "kept_logs".ck_state
  where value is not null and left(kind, 1) <> '_' $$;
SET default_tablespace = '';
SET default_table_access_method = heap;
CREATE TABLE kept_logs.ck_answer (
    kind text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    id text NOT NULL COLLATE pg_catalog."C",
    expires bigint NOT NULL,
    data bytea NOT NULL
);
CREATE TABLE kept_logs.ck_claim (
    name text NOT NULL COLLATE pg_catalog."C",
    ticket bigint NOT NULL,
    owner text NOT NULL COLLATE pg_catalog."C",
    weight bigint NOT NULL,
    ttl bigint NOT NULL,
    expires bigint NOT NULL
);
CREATE VIEW kept_logs.ck_entity AS
 SELECT (ck_values.kind COLLATE "C") AS kind,
    (ck_values.key COLLATE "C") AS key,
    ck_values.revision,
        CASE
            WHEN ((stored.stored ->> 'version'::text) ~ '^[0-9]+$'::text) THEN ((stored.stored ->> 'version'::text))::numeric
            ELSE NULL::numeric
        END AS version,
    (stored.stored -> 'state'::text) AS state
   FROM kept_logs.ck_values() ck_values(kind, key, revision, value),
    LATERAL kept_logs.ck_json(ck_values.value) stored(stored);
CREATE VIEW kept_logs.ck_entity_log AS
 SELECT (ck_log_values.kind COLLATE "C") AS kind,
    (ck_log_values.key COLLATE "C") AS key,
    (ck_log_values.log COLLATE "C") AS log,
    ck_log_values.number,
    ('1970-01-01 00:00:00+00'::timestamp with time zone + ((ck_log_values.at)::double precision * '00:00:00.000001'::interval)) AS at,
        CASE
            WHEN ((stored.stored ->> 'version'::text) ~ '^[0-9]+$'::text) THEN ((stored.stored ->> 'version'::text))::numeric
            ELSE NULL::numeric
        END AS version,
    (stored.stored -> 'state'::text) AS value
   FROM kept_logs.ck_log_values() ck_log_values(kind, key, log, number, at, data),
    LATERAL kept_logs.ck_json(ck_log_values.data) stored(stored);
CREATE TABLE kept_logs.ck_format (
    version bigint NOT NULL,
    id text NOT NULL COLLATE pg_catalog."C"
);
CREATE TABLE kept_logs.ck_lock (
    name text NOT NULL COLLATE pg_catalog."C",
    size bigint NOT NULL,
    last bigint NOT NULL
);
CREATE TABLE kept_logs.ck_log (
    kind text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    name text NOT NULL COLLATE pg_catalog."C",
    generation bigint NOT NULL,
    first bigint NOT NULL,
    last bigint NOT NULL,
    declared text NOT NULL COLLATE pg_catalog."C"
);
CREATE TABLE kept_logs.ck_log_entry (
    kind text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    name text NOT NULL COLLATE pg_catalog."C",
    generation bigint NOT NULL,
    number bigint NOT NULL,
    at bigint NOT NULL,
    data bytea NOT NULL
);
CREATE TABLE kept_logs.ck_log_removal (
    id bigint NOT NULL,
    due bigint NOT NULL,
    kind text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    name text NOT NULL COLLATE pg_catalog."C",
    generation bigint NOT NULL,
    first bigint NOT NULL,
    last bigint NOT NULL
);
ALTER TABLE kept_logs.ck_log_removal ALTER COLUMN id ADD GENERATED BY DEFAULT AS IDENTITY (
    SEQUENCE NAME kept_logs.ck_log_removal_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE TABLE kept_logs.ck_post (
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
ALTER TABLE kept_logs.ck_post ALTER COLUMN id ADD GENERATED BY DEFAULT AS IDENTITY (
    SEQUENCE NAME kept_logs.ck_post_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE TABLE kept_logs.ck_reminder (
    kind text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    name text NOT NULL COLLATE pg_catalog."C",
    due bigint NOT NULL,
    every bigint NOT NULL,
    stamp bigint NOT NULL,
    retry bigint NOT NULL
);
CREATE TABLE kept_logs.ck_state (
    kind text NOT NULL COLLATE pg_catalog."C",
    key text NOT NULL COLLATE pg_catalog."C",
    version bigint NOT NULL,
    stamp bigint NOT NULL,
    value bytea
);
INSERT INTO kept_logs.ck_answer VALUES ('shop', 'ann', 'ca4a4cc3113f7ad909d247353', 1798326300000000, '\x92028102c406930300920102');
INSERT INTO kept_logs.ck_answer VALUES ('shop', 'trimmed', 'ca4a4cc3113f7ad909d247353', 1798326300000000, '\x92078107c404930300c0');
INSERT INTO kept_logs.ck_answer VALUES ('shop', 'emptied', 'ca4a4cc3113f7ad909d247353', 1798326300000000, '\x92088108c404930300c0');
INSERT INTO kept_logs.ck_answer VALUES ('shop', 'gone', 'ca4a4cc3113f7ad909d247353', 1798326300000000, '\x92098109c404930300c0');
INSERT INTO kept_logs.ck_answer VALUES ('shop', 'reborn', 'ca4a4cc3113f7ad909d247353', 1798326300000000, '\x920b810bc4059303009101');
INSERT INTO kept_logs.ck_format VALUES (1, 'd173a120a75c81098ff452da1d3874b8');
INSERT INTO kept_logs.ck_log VALUES ('shop', 'ann', 'orders', 4513058408795555320, 1, 1, 'notes orders');
INSERT INTO kept_logs.ck_log VALUES ('shop', 'ann', 'notes', 2089164968338428136, 1, 2, 'notes orders');
INSERT INTO kept_logs.ck_log VALUES ('shop', 'trimmed', 'notes', 251216022611125915, 3, 3, 'notes orders');
INSERT INTO kept_logs.ck_log VALUES ('shop', 'emptied', 'notes', 1084784069200002266, 4, 3, 'notes orders');
INSERT INTO kept_logs.ck_log VALUES ('shop', 'reborn', 'notes', 2994707029323829503, 1, 1, 'notes orders');
INSERT INTO kept_logs.ck_log_entry VALUES ('shop', 'ann', 'orders', 4513058408795555320, 1, 1798325526655640, '\x7b2276657273696f6e223a312c227374617465223a7b226c696e6573223a5b7b227072696365223a22312e3130222c2273697a65223a2273227d5d2c2274657874223a22d0bad0bbd18ed187205c22efbfbd30303030efbfbd64383030efbfbd6666666430303030222c22726177223a224150383d222c226964223a2230303030303030302d303030302d303030302d303030302d303030303030303030303037222c22706c61636564223a22323032362d30372d30315431303a30303a30302e3030303030305a5b4575726f70652f4265726c696e5d222c2274696d6573223a5b22323032342d30322d3239222c2230383a33303a30302e303030303030222c22505439302e35303030303053225d2c2274616773223a5b2261222c2262225d2c2262795f6e756d626572223a7b2231223a22496e66696e697479222c2232223a302e317d2c2262795f70616972223a5b5b5b312c325d2c6e756c6c5d5d2c226c6174657374223a7b226d61786c656e223a332c226974656d73223a5b315d7d7d7d');
INSERT INTO kept_logs.ck_log_entry VALUES ('shop', 'ann', 'notes', 2089164968338428136, 1, 1798325526663776, '\x7b2276657273696f6e223a312c227374617465223a226f6e65227d');
INSERT INTO kept_logs.ck_log_entry VALUES ('shop', 'ann', 'notes', 2089164968338428136, 2, 1798325526663804, '\x7b2276657273696f6e223a312c227374617465223a22d0bad0bbd18ed187227d');
INSERT INTO kept_logs.ck_log_entry VALUES ('shop', 'trimmed', 'notes', 251216022611125915, 1, 1798325526675519, '\x7b2276657273696f6e223a312c227374617465223a226f6e65227d');
INSERT INTO kept_logs.ck_log_entry VALUES ('shop', 'trimmed', 'notes', 251216022611125915, 2, 1798325526675540, '\x7b2276657273696f6e223a312c227374617465223a2274776f227d');
INSERT INTO kept_logs.ck_log_entry VALUES ('shop', 'trimmed', 'notes', 251216022611125915, 3, 1798325526675554, '\x7b2276657273696f6e223a312c227374617465223a227468726565227d');
INSERT INTO kept_logs.ck_log_entry VALUES ('shop', 'emptied', 'notes', 1084784069200002266, 1, 1798325526681088, '\x7b2276657273696f6e223a312c227374617465223a226f6e65227d');
INSERT INTO kept_logs.ck_log_entry VALUES ('shop', 'emptied', 'notes', 1084784069200002266, 2, 1798325526681140, '\x7b2276657273696f6e223a312c227374617465223a2274776f227d');
INSERT INTO kept_logs.ck_log_entry VALUES ('shop', 'emptied', 'notes', 1084784069200002266, 3, 1798325526681154, '\x7b2276657273696f6e223a312c227374617465223a227468726565227d');
INSERT INTO kept_logs.ck_log_entry VALUES ('shop', 'gone', 'notes', 4307637993601862667, 1, 1798325526685739, '\x7b2276657273696f6e223a312c227374617465223a226f6e65227d');
INSERT INTO kept_logs.ck_log_entry VALUES ('shop', 'gone', 'notes', 4307637993601862667, 2, 1798325526685760, '\x7b2276657273696f6e223a312c227374617465223a2274776f227d');
INSERT INTO kept_logs.ck_log_entry VALUES ('shop', 'gone', 'notes', 4307637993601862667, 3, 1798325526685773, '\x7b2276657273696f6e223a312c227374617465223a227468726565227d');
INSERT INTO kept_logs.ck_log_entry VALUES ('shop', 'reborn', 'notes', 853670251103267528, 1, 1798325526690520, '\x7b2276657273696f6e223a312c227374617465223a226f6e65227d');
INSERT INTO kept_logs.ck_log_entry VALUES ('shop', 'reborn', 'notes', 853670251103267528, 2, 1798325526690541, '\x7b2276657273696f6e223a312c227374617465223a2274776f227d');
INSERT INTO kept_logs.ck_log_entry VALUES ('shop', 'reborn', 'notes', 853670251103267528, 3, 1798325526690554, '\x7b2276657273696f6e223a312c227374617465223a227468726565227d');
INSERT INTO kept_logs.ck_log_entry VALUES ('shop', 'reborn', 'notes', 2994707029323829503, 1, 1798325526723796, '\x7b2276657273696f6e223a312c227374617465223a22616e6577227d');
INSERT INTO kept_logs.ck_log_removal VALUES (1, 0, 'shop', 'trimmed', 'notes', 251216022611125915, 1, 2);
INSERT INTO kept_logs.ck_log_removal VALUES (2, 0, 'shop', 'emptied', 'notes', 1084784069200002266, 1, 3);
INSERT INTO kept_logs.ck_log_removal VALUES (3, 0, 'shop', 'gone', 'notes', 4307637993601862667, 1, 3);
INSERT INTO kept_logs.ck_log_removal VALUES (4, 0, 'shop', 'reborn', 'notes', 853670251103267528, 1, 3);
INSERT INTO kept_logs.ck_reminder VALUES ('shop/next', 'ann', '4513058408795555320', 0, -1, 0, 0);
INSERT INTO kept_logs.ck_reminder VALUES ('shop/next', 'ann

', '4513058408795555320', 0, -1, 0, 0);
INSERT INTO kept_logs.ck_reminder VALUES ('shop/next', 'ann', '2089164968338428136', 0, -1, 0, 0);
INSERT INTO kept_logs.ck_reminder VALUES ('shop/next', 'ann

', '2089164968338428136', 0, -1, 0, 0);
INSERT INTO kept_logs.ck_reminder VALUES ('shop/next', 'trimmed', '251216022611125915', 0, -1, 0, 0);
INSERT INTO kept_logs.ck_reminder VALUES ('shop/next', 'trimmed

', '251216022611125915', 0, -1, 0, 0);
INSERT INTO kept_logs.ck_reminder VALUES ('shop/next', 'emptied', '1084784069200002266', 0, -1, 0, 0);
INSERT INTO kept_logs.ck_reminder VALUES ('shop/next', 'emptied

', '1084784069200002266', 0, -1, 0, 0);
INSERT INTO kept_logs.ck_reminder VALUES ('shop/next', 'reborn', '2994707029323829503', 0, -1, 0, 0);
INSERT INTO kept_logs.ck_reminder VALUES ('shop/next', 'reborn

', '2994707029323829503', 0, -1, 0, 0);
INSERT INTO kept_logs.ck_state VALUES ('_format', 'durable', 1, 0, '\x31');
INSERT INTO kept_logs.ck_state VALUES ('_format', 'logs', 1, 0, '\x31');
INSERT INTO kept_logs.ck_state VALUES ('shop', 'ann', 1798325526671114, 2457999561211000011, '\x7b2276657273696f6e223a312c227374617465223a307d');
INSERT INTO kept_logs.ck_state VALUES ('shop', 'trimmed', 1798325526696848, 2445794435309328568, '\x7b2276657273696f6e223a312c227374617465223a307d');
INSERT INTO kept_logs.ck_state VALUES ('shop', 'emptied', 1798325526699506, 1719777442707382082, '\x7b2276657273696f6e223a312c227374617465223a307d');
INSERT INTO kept_logs.ck_state VALUES ('shop', 'gone', 1798325526710591, 4849169358206871687, NULL);
INSERT INTO kept_logs.ck_state VALUES ('shop', 'reborn', 1798325526729379, 1057582773642626025, '\x7b2276657273696f6e223a312c227374617465223a307d');
SELECT pg_catalog.setval('kept_logs.ck_log_removal_id_seq', 4, true);
SELECT pg_catalog.setval('kept_logs.ck_post_id_seq', 1, false);
ALTER TABLE ONLY kept_logs.ck_answer
    ADD CONSTRAINT ck_answer_pkey PRIMARY KEY (kind, key, id);
ALTER TABLE ONLY kept_logs.ck_claim
    ADD CONSTRAINT ck_claim_pkey PRIMARY KEY (name, ticket);
ALTER TABLE ONLY kept_logs.ck_format
    ADD CONSTRAINT ck_format_pkey PRIMARY KEY (version);
ALTER TABLE ONLY kept_logs.ck_lock
    ADD CONSTRAINT ck_lock_pkey PRIMARY KEY (name);
ALTER TABLE ONLY kept_logs.ck_log_entry
    ADD CONSTRAINT ck_log_entry_pkey PRIMARY KEY (kind, key, name, generation, number);
ALTER TABLE ONLY kept_logs.ck_log
    ADD CONSTRAINT ck_log_pkey PRIMARY KEY (kind, key, name, generation);
ALTER TABLE ONLY kept_logs.ck_log_removal
    ADD CONSTRAINT ck_log_removal_pkey PRIMARY KEY (id);
ALTER TABLE ONLY kept_logs.ck_post
    ADD CONSTRAINT ck_post_pkey PRIMARY KEY (kind, key, due, id);
ALTER TABLE ONLY kept_logs.ck_reminder
    ADD CONSTRAINT ck_reminder_pkey PRIMARY KEY (kind, key, name);
ALTER TABLE ONLY kept_logs.ck_state
    ADD CONSTRAINT ck_state_pkey PRIMARY KEY (kind, key);
CREATE INDEX ck_answer_expires ON kept_logs.ck_answer USING btree (expires) WHERE ((expires + 0) < '4611686018427387904'::bigint);
CREATE INDEX ck_post_due ON kept_logs.ck_post USING btree (((due + 0)));
CREATE INDEX ck_reminder_retry ON kept_logs.ck_reminder USING btree (kind, retry);
