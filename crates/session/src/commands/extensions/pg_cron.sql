-- The objects of the extension pg_cron. catalog/src/cron.rs lists their names.
--
-- The functions run as their caller, who may not write cron.job. They write through two views, which lend the owner's
-- privileges for the caller's own rows.
DO $script$
DECLARE
    path text := pg_catalog.current_setting('search_path');
BEGIN
PERFORM pg_catalog.set_config('search_path', 'pg_catalog', true);

CREATE SCHEMA cron;
CREATE SEQUENCE cron.jobid_seq;
CREATE SEQUENCE cron.runid_seq;

CREATE TABLE cron.job (
    jobid bigint PRIMARY KEY DEFAULT nextval('cron.jobid_seq'),
    schedule text NOT NULL,
    command text NOT NULL,
    nodename text NOT NULL DEFAULT 'localhost',
    nodeport int NOT NULL DEFAULT coalesce(inet_server_port(), 5432),
    database text NOT NULL DEFAULT current_database(),
    username text NOT NULL DEFAULT current_user,
    active boolean NOT NULL DEFAULT true,
    jobname name,
    CONSTRAINT jobname_username_uniq UNIQUE (jobname, username)
);
CREATE TABLE cron.job_run_details (
    jobid bigint,
    runid bigint PRIMARY KEY DEFAULT nextval('cron.runid_seq'),
    job_pid int,
    database text,
    username text,
    command text,
    status text,
    return_message text,
    start_time timestamptz,
    end_time timestamptz
);
ALTER TABLE cron.job ENABLE ROW LEVEL SECURITY;
ALTER TABLE cron.job_run_details ENABLE ROW LEVEL SECURITY;
CREATE POLICY cron_job_policy ON cron.job USING (username = current_user);
CREATE POLICY cron_job_run_details_policy ON cron.job_run_details USING (username = current_user);
GRANT SELECT ON cron.job TO PUBLIC;
GRANT SELECT, DELETE ON cron.job_run_details TO PUBLIC;
GRANT SELECT, USAGE ON SEQUENCE cron.jobid_seq TO PUBLIC;
GRANT SELECT ON SEQUENCE cron.runid_seq TO PUBLIC;

-- The jobs run only while their database has this name, so that a restored copy does not run them too.
EXECUTE format('CREATE FUNCTION cron.database_name() RETURNS text LANGUAGE sql STABLE AS %L',
    format('SELECT %L::pg_catalog.text', current_database()));

-- Checks the given values of a job, and creates it or changes the one with this id.
CREATE FUNCTION cron.store_job(id bigint, name text, times text, statement text, place text, owner text, is_active boolean)
RETURNS bigint LANGUAGE plpgsql SET search_path = pg_catalog AS $$
DECLARE
    runner text := coalesce(owner, (SELECT username FROM cron.own_jobs WHERE jobid = id), current_user);
    can_log_in boolean := (SELECT rolcanlogin FROM pg_roles WHERE rolname = runner);
    stored bigint;
BEGIN
    IF cron.database_name() <> current_database() THEN
        RAISE object_not_in_prerequisite_state USING
            MESSAGE = format('pg_cron runs no jobs in this copy of database "%s"', cron.database_name()),
            HINT = 'Make cron.database_name() return the present name.';
    END IF;
    PERFORM meridian_check_schedule(times);
    IF owner IS NOT NULL AND NOT pg_has_role('root', 'USAGE') THEN
        RAISE internal_error USING MESSAGE = CASE WHEN id IS NULL
            THEN 'must be superuser to create a job for another role' ELSE 'must be superuser to alter username' END;
    ELSIF can_log_in IS NULL AND runner <> current_user THEN
        RAISE internal_error USING MESSAGE = format('role "%s" does not exist', runner);
    ELSIF NOT can_log_in THEN
        RAISE internal_error USING MESSAGE = format('role "%s" can not log in', runner),
            DETAIL = 'Jobs may only be run by roles that have the LOGIN attribute.';
    ELSIF place IS NOT NULL AND NOT EXISTS (SELECT FROM pg_database WHERE datname = place) THEN
        RAISE invalid_catalog_name USING MESSAGE = format('database "%s" does not exist', place);
    ELSIF place IS NOT NULL AND can_log_in THEN
        IF NOT has_database_privilege(runner, place, 'CONNECT') THEN
            RAISE internal_error USING MESSAGE = format('User %s does not have CONNECT privilege on %s', runner, place);
        END IF;
    END IF;
    IF id IS NOT NULL THEN
        UPDATE cron.writable_jobs
        SET schedule = coalesce(times, schedule), command = coalesce(statement, command),
            database = coalesce(place, database), active = coalesce(is_active, active)
        WHERE jobid = id RETURNING jobid INTO stored;
        IF owner IS NOT NULL THEN
            UPDATE cron.job SET username = owner WHERE jobid = id;
        END IF;
    ELSIF owner IS NULL THEN
        INSERT INTO cron.writable_jobs (jobname, schedule, command, database, active)
        VALUES (name, times, statement, coalesce(place, current_database()), coalesce(is_active, true))
        ON CONFLICT (jobname, username) DO UPDATE
        SET schedule = excluded.schedule, command = excluded.command, database = excluded.database
        RETURNING jobid INTO stored;
    ELSE
        INSERT INTO cron.job (jobname, schedule, command, database, active, username)
        VALUES (name, times, statement, coalesce(place, current_database()), coalesce(is_active, true), owner)
        ON CONFLICT (jobname, username) DO UPDATE
        SET schedule = excluded.schedule, command = excluded.command, database = excluded.database
        RETURNING jobid INTO stored;
    END IF;
    RETURN stored;
END $$;

CREATE FUNCTION cron.schedule(schedule text, command text) RETURNS bigint LANGUAGE plpgsql STRICT AS $$
BEGIN
    RETURN cron.store_job(NULL, NULL, schedule, command, NULL, NULL, true);
END $$;

CREATE FUNCTION cron.schedule(job_name text, schedule text, command text) RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
    IF job_name IS NULL OR schedule IS NULL OR command IS NULL THEN
        RAISE internal_error USING MESSAGE = CASE WHEN job_name IS NULL THEN 'job_name'
            WHEN schedule IS NULL THEN 'schedule' ELSE 'command' END || ' can not be NULL';
    END IF;
    RETURN cron.store_job(NULL, job_name, schedule, command, NULL, NULL, true);
END $$;

CREATE FUNCTION cron.schedule_in_database(job_name text, schedule text, command text, database text,
    username text DEFAULT NULL, active boolean DEFAULT true) RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
    IF job_name IS NULL OR schedule IS NULL OR command IS NULL THEN
        RETURN cron.schedule(job_name, schedule, command);
    END IF;
    RETURN cron.store_job(NULL, job_name, schedule, command, database, username, active);
END $$;

CREATE FUNCTION cron.alter_job(job_id bigint, schedule text DEFAULT NULL, command text DEFAULT NULL,
    database text DEFAULT NULL, username text DEFAULT NULL, active boolean DEFAULT NULL)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF job_id IS NULL THEN
        RAISE internal_error USING MESSAGE = 'job_id can not be NULL';
    ELSIF num_nonnulls(schedule, command, database, username, active) = 0 THEN
        RAISE internal_error USING MESSAGE = 'no updates specified',
            HINT = 'You must specify at least one job attribute to change when calling alter_job';
    ELSIF cron.store_job(job_id, NULL, schedule, command, database, username, active) IS NULL THEN
        RAISE internal_error USING MESSAGE = format('Job %s does not exist or you don''t own it', job_id);
    END IF;
END $$;

CREATE FUNCTION cron.unschedule(job_id bigint) RETURNS boolean LANGUAGE plpgsql STRICT AS $$
BEGIN
    DELETE FROM cron.own_jobs WHERE jobid = job_id;
    IF FOUND THEN
        RETURN true;
    ELSIF EXISTS (SELECT FROM cron.job_ids WHERE jobid = job_id) THEN
        RAISE insufficient_privilege USING MESSAGE = 'permission denied for table job';
    END IF;
    RAISE internal_error USING MESSAGE = format('could not find valid entry for job %s', job_id);
END $$;

CREATE FUNCTION cron.unschedule(job_name text) RETURNS boolean LANGUAGE plpgsql STRICT AS $$
BEGIN
    DELETE FROM cron.own_jobs WHERE jobname = job_name::name AND username = current_user;
    IF NOT FOUND THEN
        RAISE internal_error USING MESSAGE = format('could not find valid entry for job ''%s''', job_name);
    END IF;
    RETURN true;
END $$;

REVOKE ALL ON FUNCTION cron.schedule_in_database, cron.alter_job FROM PUBLIC;

CREATE VIEW cron.own_jobs WITH (security_barrier) AS
    SELECT jobid, jobname, schedule, command, database, username, active FROM cron.job
    WHERE username = current_user OR pg_has_role('root', 'USAGE');
CREATE VIEW cron.writable_jobs WITH (security_barrier) AS
    SELECT * FROM cron.own_jobs
    WHERE database = current_database()
        OR has_function_privilege('cron.schedule_in_database(text, text, text, text, text, boolean)', 'EXECUTE')
        OR has_function_privilege('cron.alter_job(bigint, text, text, text, text, boolean)', 'EXECUTE')
    WITH CASCADED CHECK OPTION;
-- Tells another role's job from one that does not exist.
CREATE VIEW cron.job_ids AS SELECT jobid FROM cron.job;
GRANT SELECT ON cron.job_ids TO PUBLIC;
GRANT SELECT, DELETE ON cron.own_jobs TO PUBLIC;
-- ON CONFLICT reaches rows outside of a view, so callers may choose neither jobid nor username.
GRANT SELECT, INSERT (jobname, schedule, command, database, active), UPDATE (schedule, command, database, active)
    ON cron.writable_jobs TO PUBLIC;

PERFORM pg_catalog.set_config('search_path', path, true);
END $script$
