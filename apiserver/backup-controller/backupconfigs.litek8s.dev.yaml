apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: backupconfigs.litek8s.dev
spec:
  group: litek8s.dev
  scope: Cluster
  names: {kind: BackupConfig, listKind: BackupConfigList, plural: backupconfigs, singular: backupconfig}
  versions:
    - name: v1
      served: true
      storage: true
      subresources: {status: {}}
      additionalPrinterColumns:
        - {name: Repository, type: string, jsonPath: .status.location}
        - {name: Schedule, type: string, jsonPath: .spec.schedule}
        - {name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status'}
        - {name: Claims, type: string, jsonPath: .status.claimsBackedUp}
        - {name: Status, type: string, jsonPath: '.status.conditions[?(@.type=="BackedUp")].reason'}
        - {name: Last run, type: date, jsonPath: .status.lastRunTime}
        - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
        - {name: Message, type: string, priority: 1, jsonPath: '.status.conditions[?(@.type=="BackedUp")].message'}
      schema:
        openAPIV3Schema:
          description: Backs up the server's snapshot and all local claims to a restic repository. Its name is default.
          type: object
          required: [spec]
          x-kubernetes-validations:
            - {rule: "self.metadata.name == 'default'", message: a cluster has one BackupConfig; name it default}
          properties:
            spec:
              description: Where backups go, when, and how many are kept.
              type: object
              required: [repository]
              x-kubernetes-validations:
                - rule: "!self.repository.startsWith('/') || has(self.node)"
                  fieldPath: .node
                  reason: FieldValueRequired
                  message: name the node that has the folder
                # On the spec, since the error of a rule on a string repeats its value.
                - rule: "!self.repository.matches('://[^/@]*:[^@]*@')"
                  message: the repository must not contain a password; put it into the Secret
                - rule: "self.repository.matches('^(/|sftp:|rest:https?://|s3:)[^[:cntrl:]]+$')"
                  message: "the repository must be an absolute path, or begin with sftp:, rest:https://, rest:http:// or s3:"
              properties:
                repository:
                  description: "As restic names it: /mnt/disk/backups, sftp:user@host:/path, rest:https://host/path or s3:host/bucket."
                  type: string
                  maxLength: 1024
                node:
                  description: The node that has the folder. For other repositories, optionally, the node that maintains them.
                  type: string
                  minLength: 1
                  maxLength: 253
                secretName:
                  description: The Secret in kube-system with RESTIC_PASSWORD, SNAPSHOT_PASSPHRASE and the credentials of the repository.
                  type: string
                  default: backup
                  minLength: 1
                  maxLength: 253
                schedule:
                  description: As that of a CronJob.
                  type: string
                  default: "0 3 * * *"
                  maxLength: 256
                  x-kubernetes-validations:
                    - rule: "self.matches('^(@[a-z]+|@every [^ ]+| *[^ ]+( +[^ ]+){4} *)$')"
                      message: must be five fields such as "0 3 * * *", or a descriptor such as "@daily" or "@every 6h"
                timeZone:
                  description: The zone of the schedule and of the periods of keep, such as Europe/Berlin; UTC by default.
                  type: string
                  maxLength: 64
                suspend: {description: Nothing starts but what is requested. No backup expires., type: boolean}
                keep:
                  description: What is kept of each claim and of the server, as by the --keep flags of restic forget.
                  type: object
                  default: {last: 3, daily: 7, weekly: 4, monthly: 6}
                  properties:
                    last: {description: So many of the newest., type: integer, minimum: 0, maximum: 10000}
                    hourly: {description: The newest of each of so many hours., type: integer, minimum: 0, maximum: 10000}
                    daily: {description: The newest of each of so many days., type: integer, minimum: 0, maximum: 10000}
                    weekly: {description: The newest of each of so many weeks., type: integer, minimum: 0, maximum: 10000}
                    monthly: {description: The newest of each of so many months., type: integer, minimum: 0, maximum: 10000}
                    yearly: {description: The newest of each of so many years., type: integer, minimum: 0, maximum: 10000}
                freezeTimeoutSeconds:
                  description: A backup fails rather than freeze a pod for longer.
                  type: integer
                  default: 10
                  minimum: 1
                  maximum: 600
            status:
              description: >-
                The conditions Ready, BackedUp, Maintained and KeysProtected; and for the server and each of the claims its lastBackup,
                running job and failure. Only the server writes it.
              type: object
              x-kubernetes-map-type: atomic
              x-kubernetes-preserve-unknown-fields: true
