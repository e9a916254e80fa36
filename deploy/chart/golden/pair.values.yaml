# Two members, whose witness is in a central cluster with TLS and authentication.
replicaCount: 2
podAntiAffinityPreset: hard
networkPolicy: { egress: true }
witness:
  url: etcd://a.central.example:2379,b.central.example:12379/sites/shop-17
  user: shop-17
  existingSecret: witness-password
  caSecret: central-ca
  clientCertSecret: shop-17-tls
