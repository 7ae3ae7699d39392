# Both servers have mounted the share /mnt/nas, which breaks ties.
cluster: shop
servers:
  - {name: s1, address: 10.0.1.1}
  - {name: s2, address: 10.0.1.2}
tiebreaker:
  store: /mnt/nas
modules:
  - name: db
    template: postgresql
    set: {ADDRESS: 10.0.1.100, PORT: 5432}
