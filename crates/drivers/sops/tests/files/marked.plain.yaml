kind: secret
meta:
    name: database
spec:
    # encrypt this
    password: hunter2
    port: 5432
    # encrypt this
    user: alice
