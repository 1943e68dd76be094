# A directory is enough to try backups. Real ones belong on another machine: `s3:https://HOST/BUCKET`.
prefix: simplecontainer.io/v1
kind: backuptarget
meta:
  group: shop
  name: backups
spec:
  url: /var/tmp
  # Not the database's: changing that would make the backups unreadable.
  password: keep-a-copy-of-this-elsewhere
  image: smr-examples/restic:1
