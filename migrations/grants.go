package migrations

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/txsvc/txsvc/internal/util/pgurl"
)

// Roles are the database roles of an installation. Owner and Service are
// required; Publisher and Tables may be empty.
type Roles struct {
	Owner     string // runs the migrations, and owns the schema txsvc
	Service   string // the service connects with it
	Publisher string // may call txsvc.publish, and nothing else of the schema
	Tables    string // a schema with tables of kinds: the service may read and change them

	// Shared accepts roles that serve another database of the server. A role has
	// one password for all databases, so its users then reach each of them.
	Shared bool
}

// Grants returns statements that create missing roles and grant each its
// rights. A database administrator can run them before or after the first
// migration, and repeat them at any time. They set no passwords. Unless
// r.Shared is set, the first statement fails if a role serves another database.
func Grants(r Roles) (string, error) {
	if r.Owner == "" || r.Service == "" {
		return "", errors.New("both the owner and the service need a role")
	}
	for _, name := range []string{r.Owner, r.Service, r.Publisher, r.Tables} {
		if strings.ContainsAny(name, "$\x00") || len(name) > 63 {
			return "", fmt.Errorf("%q is not a valid name for a role or schema: use at most 63 bytes, and no $", name)
		}
	}

	placeholders := strings.NewReplacer(
		"{owner}", quoteIdentifier(r.Owner),
		"{service}", quoteIdentifier(r.Service),
		"{publisher}", quoteIdentifier(r.Publisher),
		"{tables}", quoteIdentifier(r.Tables),
		"{owner name}", quoteLiteral(r.Owner),
		"{service name}", quoteLiteral(r.Service),
		"{publisher name}", quoteLiteral(r.Publisher),
	)

	text := grantsRoles
	if !r.Shared {
		text = refuseSharedRoles + text
	}
	if r.Publisher != "" {
		text += grantsPublisher
	}
	if r.Tables != "" {
		text += grantsTables
	}

	return placeholders.Replace(text + grantsOfSchema), nil
}

// Grant runs the statements of Grants in one transaction. Then it gives the owner
// the objects that an administrator has created.
func Grant(ctx context.Context, url string, r Roles) error {
	return GrantTelling(ctx, url, func(string) {}, r)
}

// GrantTelling is like Grant, and calls notify with each warning. PostgreSQL only
// warns about some rights that it does not grant.
func GrantTelling(ctx context.Context, url string, notify func(string), r Roles) error {
	text, err := Grants(r)
	if err != nil {
		return err
	}

	config, err := pgurl.Parse(url)
	if err != nil {
		return err
	}
	config.ConnConfig.OnNotice = warningHandler(notify)
	config.ConnConfig.DefaultQueryExecMode = pgx.QueryExecModeExec // works behind a pooler, too

	db := stdlib.OpenDB(*config.ConnConfig)
	defer db.Close()

	// Several statements without BEGIN are one transaction.
	_, err = db.ExecContext(ctx, text)
	if hasCode(err, insufficientPrivilege) {
		return fmt.Errorf("granting rights: %w; an administrator who is no superuser needs CREATEROLE, "+
			"and has to be a member of the roles that own the database and the tables: "+
			"GRANT their_owner TO CURRENT_USER", err)
	}
	if err != nil {
		return fmt.Errorf("granting rights: %w", err)
	}

	return transferToOwner(ctx, db, notify)
}

func quoteIdentifier(name string) string { return pgx.Identifier{name}.Sanitize() }

func quoteLiteral(name string) string { return "'" + strings.ReplaceAll(name, "'", "''") + "'" }

// refuseSharedRoles reads pg_shdepend, which lists what each role owns or may use
// in all databases. It accepts superusers and the administrator, who reach those
// databases anyway. A right on the database itself shows an earlier run, because
// a copy of a database lacks such rights.
const refuseSharedRoles = `-- Roles belong to the whole server. A role that serves another database would open both with one password.
do $$
declare
    here oid := (select oid from pg_database where datname = current_database());
    shared text;
begin
    with uses as (
        select r.rolname, d.classid, d.objid,
            case when d.classid = 'pg_database'::regclass then d.objid else d.dbid end as database
        from pg_roles r join pg_shdepend d on d.refclassid = 'pg_authid'::regclass and d.refobjid = r.oid
        where r.rolname in ({owner name}, {service name}, {publisher name})
            and not r.rolsuper and r.rolname <> current_user
    ),
    granted_before as (
        select rolname from uses
        where database = here and (classid = 'pg_database'::regclass
            or rolname = {publisher name} and classid = 'pg_namespace'::regclass and objid = to_regnamespace('txsvc'))
    )
    select string_agg(distinct format('the role %I serves the database %I', rolname, datname), ', ') into shared
    from uses join pg_database on pg_database.oid = database
    where database <> here and rolname not in (table granted_before);

    if shared is not null then
        raise exception '%; give this database roles with other names, or pass --share-roles', shared;
    end if;
end $$;
`

const grantsRoles = `-- The role that runs "txsvc migrate up" and owns the tables, and the role that the service connects with.
do $$
declare
    name text;
begin
    foreach name in array array[{owner name}, {service name}] loop
        if not exists (select from pg_roles where rolname = name) then
            execute format('create role %I login', name);
        end if;
    end loop;
    execute format('grant connect, create on database %I to {owner}', current_database());
    execute format('grant connect on database %I to {service}', current_database());
    -- An administrator who is no superuser has to be a member of the owner to act for it. From PostgreSQL 16 on,
    -- the creator of a role is its member, but can neither become it nor use its rights.
    if current_setting('server_version_num')::int < 160000 then
        if not pg_has_role({owner name}, 'member') then
            grant {owner} to current_user;
        end if;
    elsif not (pg_has_role({owner name}, 'set') and pg_has_role({owner name}, 'usage')) then
        execute format('grant %I to current_user with set true, inherit true', {owner name});
    end if;
end $$;
create schema if not exists txsvc authorization {owner};
-- If an administrator has created the schema, the owner gets it. The administrator's next "txsvc migrate up" transfers its objects.
do $$
begin
    if exists (select from pg_namespace where nspname = 'txsvc'
            and pg_has_role(nspowner, {owner name}, 'usage') and pg_has_role(nspowner, 'usage')) then
        alter schema txsvc owner to {owner};
    end if;
end $$;
-- After a restore without rights, everybody may publish. The grants below would hide that from "txsvc migrate up".
` + revokePublicExecute + `;
grant usage on schema txsvc to {service};
grant select, insert, update, delete on all tables in schema txsvc to {service};
grant usage, select, update on all sequences in schema txsvc to {service};
grant execute on all functions in schema txsvc to {service};
-- The same for tables of later migrations.
alter default privileges for role {owner} in schema txsvc grant select, insert, update, delete on tables to {service};
alter default privileges for role {owner} in schema txsvc grant usage, select, update on sequences to {service};
alter default privileges for role {owner} in schema txsvc grant execute on functions to {service};
`

const grantsPublisher = `
-- The role of programs that call txsvc.publish. It gets that right in this database, and no other right.
do $$
begin
    if not exists (select from pg_roles where rolname = {publisher name}) then
        create role {publisher} login;
    end if;
    execute format('grant connect on database %I to %I', current_database(), {publisher name});
end $$;
`

const grantsTables = `
-- The tables that kinds read and change.
grant usage on schema {tables} to {service};
grant select, insert, update, delete on all tables in schema {tables} to {service};
grant usage, select on all sequences in schema {tables} to {service};
`

// grantsOfSchema comes last, because it takes back a part of the rights on all
// tables.
const grantsOfSchema = `
-- The service only reads API keys, the bindings of publishers, and the lists of migrations. If the functions for these rights
-- are not there yet, "txsvc migrate up" calls them for the roles in txsvc.pending_roles.
do $$
declare
    publisher name := nullif({publisher name}, '');
begin
    if publisher is not null and to_regprocedure('txsvc.grant_publish(name)') is not null then
        perform txsvc.grant_publish(publisher);
        publisher := null;
    end if;
    if to_regprocedure('txsvc.restrict_service(name)') is not null then
        perform txsvc.restrict_service({service name});
        return;
    end if;
    create table if not exists txsvc.pending_roles (name name not null, job text not null);
    revoke all on txsvc.pending_roles from {service};
    alter table txsvc.pending_roles owner to {owner};
    grant all on txsvc.pending_roles to {owner};
    insert into txsvc.pending_roles values ({service name}, 'service');
    insert into txsvc.pending_roles select publisher, 'publisher' where publisher is not null;
end $$;
`
