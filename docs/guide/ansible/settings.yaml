# Every node's config file gets these sections, and a copy of the files that they name.
secrets:
  smtp: secrets/smtp
mail:
  server: smtp.example.net:587
  from: tidegate@example.net
  user: tidegate
  secret: smtp
  staff_only: true
alerts:
  mail: [soc@example.net]
