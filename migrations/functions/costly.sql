-- Exists only for its cost, which makes PostgreSQL avoid a plan. The macro
-- index_scan_only in internal/postgres/stmt/macros.sql explains how. No statement
-- calls the function at run time.
CREATE FUNCTION txsvc.costly() RETURNS boolean
LANGUAGE plpgsql STABLE COST 1000000 AS $$
BEGIN
    RETURN true;
END $$;
