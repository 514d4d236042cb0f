-- The functions of the extension dblink. catalog/src/library.rs lists their names.
CREATE FUNCTION @.dblink_connect(text) RETURNS text
    LANGUAGE c STRICT AS '$libdir/dblink', 'dblink_connect';
CREATE FUNCTION @.dblink_connect(text, text) RETURNS text
    LANGUAGE c STRICT AS '$libdir/dblink', 'dblink_connect';
CREATE FUNCTION @.dblink_disconnect() RETURNS text
    LANGUAGE c STRICT AS '$libdir/dblink', 'dblink_disconnect';
CREATE FUNCTION @.dblink_disconnect(text) RETURNS text
    LANGUAGE c STRICT AS '$libdir/dblink', 'dblink_disconnect';
CREATE FUNCTION @.dblink(text) RETURNS SETOF record
    LANGUAGE c STRICT AS '$libdir/dblink', 'dblink_record';
CREATE FUNCTION @.dblink_exec(text) RETURNS text
    LANGUAGE c STRICT AS '$libdir/dblink', 'dblink_exec';
CREATE FUNCTION @.dblink(text, bool) RETURNS SETOF record
    LANGUAGE c STRICT AS '$libdir/dblink', 'dblink_record';
CREATE FUNCTION @.dblink_exec(text, bool) RETURNS text
    LANGUAGE c STRICT AS '$libdir/dblink', 'dblink_exec';
CREATE FUNCTION @.dblink(text, text) RETURNS SETOF record
    LANGUAGE c STRICT AS '$libdir/dblink', 'dblink_record';
CREATE FUNCTION @.dblink_exec(text, text) RETURNS text
    LANGUAGE c STRICT AS '$libdir/dblink', 'dblink_exec';
CREATE FUNCTION @.dblink(text, text, bool) RETURNS SETOF record
    LANGUAGE c STRICT AS '$libdir/dblink', 'dblink_record';
CREATE FUNCTION @.dblink_exec(text, text, bool) RETURNS text
    LANGUAGE c STRICT AS '$libdir/dblink', 'dblink_exec';
CREATE FUNCTION @.dblink_get_connections() RETURNS text[]
    LANGUAGE c VOLATILE AS '$libdir/dblink', 'dblink_get_connections';
