create table purchase (id text primary key);

-- The schema txsvc exists before the application's first migration.
select txsvc.declare_topic('audit');
