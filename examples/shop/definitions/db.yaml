prefix: simplecontainer.io/v1
kind: resource
meta:
  group: shop
  name: schema
spec:
  data:
    # One statement per line; carried out when the database is made.
    shop.sql: |
      create table products (name text primary key, stock int not null)
      insert into products values ('apples', 12), ('pears', 7), ('plums', 30)
---
prefix: simplecontainer.io/v1
kind: containers
meta:
  group: shop
  name: db
spec:
  image: smr-examples/postgres
  tag: "1"
  replicas: 1
  configuration:
    password: (( lookup "secret/shop/db:password" | base64decode ))
  configurations:
    - group: shop
      name: settings
  envs:
    - POSTGRES_USER=(( .user ))
    - POSTGRES_DB=(( .database ))
    - POSTGRES_PASSWORD=(( .password ))
  networks:
    - group: shop
      name: shop
  ports:
    - container: "5432"
  volumes:
    - name: shop-data
      type: volume
      mountPoint: /var/lib/postgresql/data
  backup:
    to: shop/backups
    check:
      command: [psql, -U, shop, -c, select * from products]
  resources:
    - group: shop
      name: schema
      key: shop.sql
      mountPoint: /initdb/shop.sql
      permissions:
        owner: 70
        group: 70
        permissions: 0440
  readiness:
    # The password comes from the container's environment: arguments are seen in process lists.
    - name: answers a query
      command:
        - sh
        - -c
        - PGPASSWORD="$POSTGRES_PASSWORD" psql -h 127.0.0.1 -U (( .user )) -d (( .database )) -c 'select 1'
      timeout: 60s
