-- Reports whether the database's encoding is UTF-8. That never changes, so the planner
-- may replace each call with a constant.
CREATE FUNCTION txsvc.is_utf8() RETURNS boolean
LANGUAGE sql IMMUTABLE
RETURN getdatabaseencoding() = 'UTF8';

REVOKE ALL ON FUNCTION txsvc.is_utf8 FROM PUBLIC;
