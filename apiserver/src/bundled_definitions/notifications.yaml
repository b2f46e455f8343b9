apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: notifications.litek8s.dev
spec:
  group: litek8s.dev
  scope: Cluster
  names: {kind: Notification, listKind: NotificationList, plural: notifications, singular: notification}
  versions:
    - name: v1
      served: true
      storage: true
      subresources: {status: {}}
      additionalPrinterColumns:
        - {name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status'}
        - {name: Delivered, type: string, jsonPath: '.status.conditions[?(@.type=="Delivered")].status'}
        - {name: Problems, type: integer, jsonPath: .status.openProblems}
        - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
        - {name: Message, type: string, priority: 1, jsonPath: '.status.conditions[?(@.type=="Delivered")].message'}
      schema:
        openAPIV3Schema:
          description: Sends a message when the cluster has a lasting problem, and when it has ended. The object must be named default.
          type: object
          required: [spec]
          x-kubernetes-validations:
            - {rule: "self.metadata.name == 'default'", message: a cluster has one Notification; name it default}
          properties:
            spec:
              description: Where messages go, and which problems are reported.
              type: object
              properties:
                clusterName:
                  description: The name of this cluster in the title of each message.
                  type: string
                  default: litek8s
                  minLength: 1
                  maxLength: 63
                secretName:
                  description: >-
                    The Secret in kube-system. It has the key NAME.url for each receiver, and optionally NAME.token,
                    heartbeat.url, heartbeat.token and ca.crt.
                  type: string
                  default: notifications
                  maxLength: 253
                  pattern: '^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$'
                receivers:
                  description: Each receiver gets every message.
                  type: array
                  maxItems: 8
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [name]
                  items:
                    type: object
                    required: [name, format]
                    properties:
                      name:
                        description: Selects the keys NAME.url and NAME.token of the Secret.
                        type: string
                        maxLength: 63
                        pattern: '^[a-z0-9]([-a-z0-9]*[a-z0-9])?$'
                        x-kubernetes-validations:
                          - rule: "self != 'heartbeat'"
                            message: this name is reserved; for a heartbeat, only add the key heartbeat.url to the Secret
                      format:
                        description: The API of the receiver. Mattermost, Rocket.Chat and Discord accept the format slack.
                        type: string
                        enum: [ntfy, gotify, slack, alertmanager, json]
                silences:
                  description: No message is sent about a problem that matches a silence.
                  type: array
                  maxItems: 64
                  items:
                    type: object
                    required: [object]
                    properties:
                      object:
                        description: >-
                          The object as messages name it, such as "Node pi-2" or "Deployment shop/web". A * matches any text,
                          and case is ignored.
                        type: string
                        minLength: 1
                        maxLength: 400
                      reason:
                        description: Only problems with this reason, such as CrashLoopBackOff. By default all problems of the object.
                        type: string
                        minLength: 1
                        maxLength: 100
                      until:
                        description: When the silence ends. By default it never does.
                        type: string
                        format: date-time
                includeLogs:
                  description: If true, a message about a failing container quotes its log, its termination message, and the output of its hooks and probes, which can all contain secrets.
                  type: boolean
                delaySeconds:
                  description: How long a problem of servers, nodes or the mesh must last before it is reported.
                  type: integer
                  default: 120
                  minimum: 1
                  maximum: 86400
                workloadDelaySeconds:
                  description: How long any other problem must last before it is reported.
                  type: integer
                  default: 600
                  minimum: 1
                  maximum: 86400
                recoverySeconds:
                  description: >-
                    How long a problem must be gone before its end is reported. A problem that has come back must be gone
                    for twelve times as long.
                  type: integer
                  default: 300
                  minimum: 1
                  maximum: 86400
                heartbeatSeconds:
                  description: How often the heartbeat URL is called.
                  type: integer
                  default: 300
                  minimum: 5
                  maximum: 86400
            status:
              description: >-
                The conditions Ready and Delivered, the present problems, the messages that wait, and the last delivery to
                each receiver. Only the server writes the status.
              type: object
              x-kubernetes-map-type: atomic
              x-kubernetes-preserve-unknown-fields: true
