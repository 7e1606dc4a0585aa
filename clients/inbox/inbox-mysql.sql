-- The inbox's table for MySQL and MariaDB. docs/consumers.md has the statements that use it.
create table if not exists txsvc_inbox (
  consumer_group varbinary(255) not null,
  topic          varbinary(255) not null,
  message_id     varbinary(255) not null check (message_id <> ''),
  received_at    datetime not null default current_timestamp,
  primary key (consumer_group, topic, message_id),
  key (received_at)
) engine = InnoDB;
