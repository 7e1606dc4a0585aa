create schema shop;

create table shop.stock (
    sku       text primary key,
    available integer not null check (available >= 0)
);

create table shop.orders (
    id     text primary key,
    status text not null default 'open' -- open, paid or expired
);

create table shop.items (
    order_id text not null references shop.orders,
    sku      text not null references shop.stock,
    quantity integer not null check (quantity > 0)
);
create index on shop.items (order_id);

create table shop.payments (
    order_id     text primary key references shop.orders,
    amount_minor bigint not null check (amount_minor > 0)
);

insert into shop.stock values ('tea', 100), ('cup', 10);
