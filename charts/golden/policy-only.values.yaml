image: {repository: example.org/litek8s}
vip: {enabled: false}
gateways: {enabled: false}
policy: {enabled: true}
