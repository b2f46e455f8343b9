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
        - {name: Copy, type: string, jsonPath: '.status.conditions[?(@.type=="Copied")].reason'}
        - {name: Last run, type: date, jsonPath: .status.lastRunTime}
        - {name: Verified, type: date, jsonPath: .status.verification.lastPassTime, priority: 1}
        - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
        - {name: Message, type: string, priority: 1, jsonPath: '.status.conditions[?(@.type=="BackedUp")].message'}
      schema:
        openAPIV3Schema:
          description: Backs up the cluster state and all local-path PVCs to a restic repository. The object must be named default.
          type: object
          required: [spec]
          x-kubernetes-validations:
            - {rule: "self.metadata.name == 'default'", message: a cluster has one BackupConfig; name it default}
          properties:
            spec:
              description: Where backups are stored, when they are taken, and how many are kept.
              type: object
              required: [repository]
              x-kubernetes-validations:
                - rule: "!self.repository.startsWith('/') || has(self.node)"
                  fieldPath: .node
                  reason: FieldValueRequired
                  message: name the node that has the repository's directory
                # On the spec, since the error of a rule on a string repeats its value.
                - rule: "!self.repository.matches('://[^/@]*:[^@]*@')"
                  message: the repository must not contain a password; put it into the Secret
                - rule: "self.repository.matches('^(/|sftp:|rest:https?://|s3:)[^[:cntrl:]]+$')"
                  message: "the repository must be an absolute path, or begin with sftp:, rest:https://, rest:http:// or s3:"
              properties:
                repository:
                  description: "The location, in restic's syntax: /mnt/disk/backups, sftp:user@host:/path, rest:https://host/path or s3:host/bucket."
                  type: string
                  maxLength: 1024
                node:
                  description: The node that maintains the repository, and passes it on to nodes that do not reach it. Required if the repository is a directory.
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
                  description: When backups are taken, in the same format as the schedule of a CronJob.
                  type: string
                  default: "0 3 * * *"
                  maxLength: 256
                  x-kubernetes-validations:
                    - rule: "self.matches('^(@[a-z]+|@every [^ ]+| *[^ ]+( +[^ ]+){4} *)$')"
                      message: must be five fields such as "0 3 * * *", or a descriptor such as "@daily" or "@every 6h"
                timeZone:
                  description: The time zone of the schedule and of the periods in keep, such as Europe/Berlin. The default is UTC.
                  type: string
                  maxLength: 64
                suspend: {description: "If true, only backups that you request are run, and no backup expires.", type: boolean}
                keep:
                  description: How many backups to keep of each PVC and of the cluster state. Works like the --keep flags of restic forget.
                  type: object
                  default: {last: 3, daily: 7, weekly: 4, monthly: 6}
                  properties:
                    last: {description: The number of most recent backups to keep., type: integer, minimum: 0, maximum: 10000}
                    hourly: {description: The number of hours for which the newest backup is kept., type: integer, minimum: 0, maximum: 10000}
                    daily: {description: The number of days for which the newest backup is kept., type: integer, minimum: 0, maximum: 10000}
                    weekly: {description: The number of weeks for which the newest backup is kept., type: integer, minimum: 0, maximum: 10000}
                    monthly: {description: The number of months for which the newest backup is kept., type: integer, minimum: 0, maximum: 10000}
                    yearly: {description: The number of years for which the newest backup is kept., type: integer, minimum: 0, maximum: 10000}
                freezeTimeoutSeconds:
                  description: The longest time for which a pod can be frozen. A backup that needs longer fails.
                  type: integer
                  default: 10
                  minimum: 1
                  maximum: 600
                uploadBytesPerSecond:
                  description: The highest rate of each upload, such as 500Ki or 2Mi. By default there is no limit.
                  x-kubernetes-int-or-string: true
                  pattern: '^[0-9]{1,18}(\.[0-9]{1,9})?([KMGT]i|[kMGT])?$'
                verifyBytesPerDay:
                  description: >-
                    How much of the repository is read back on an average day, to find damage. The default is 1Gi, and for a
                    directory at least 1/29 of its size. 0 turns verification off.
                  x-kubernetes-int-or-string: true
                  pattern: '^[0-9]{1,18}(\.[0-9]{1,9})?([KMGT]i|[kMGT])?$'
                appendOnly:
                  description: >-
                    If true, nothing is ever removed from the repository, and keep is ignored. If it is not set, storage that
                    refuses to delete files is detected.
                  type: boolean
                copy:
                  description: A second repository, to which the backups are copied. It takes them directly while the first one cannot.
                  type: object
                  required: [repository]
                  x-kubernetes-validations:
                    - rule: "!self.repository.startsWith('/') || has(self.node)"
                      fieldPath: .node
                      reason: FieldValueRequired
                      message: name the node that has the repository's directory
                    - rule: "!self.repository.matches('://[^/@]*:[^@]*@')"
                      message: the repository must not contain a password; put it into the Secret
                    - rule: "self.repository.matches('^(/|sftp:|rest:https?://|s3:)[^[:cntrl:]]+$')"
                      message: "the repository must be an absolute path, or begin with sftp:, rest:https://, rest:http:// or s3:"
                  properties:
                    repository: {description: "The location, in the same syntax as that of the first repository.", type: string, maxLength: 1024}
                    node:
                      description: The node that copies the backups and maintains the repository. Required if the repository is a directory.
                      type: string
                      minLength: 1
                      maxLength: 253
                    secretName:
                      description: The Secret in kube-system with RESTIC_PASSWORD and the credentials of this repository.
                      type: string
                      default: backup-copy
                      minLength: 1
                      maxLength: 253
                    keep:
                      description: How many backups this repository keeps. By default, it keeps as many as the first.
                      type: object
                      properties:
                        last: {description: The number of most recent backups to keep., type: integer, minimum: 0, maximum: 10000}
                        hourly: {description: The number of hours for which the newest backup is kept., type: integer, minimum: 0, maximum: 10000}
                        daily: {description: The number of days for which the newest backup is kept., type: integer, minimum: 0, maximum: 10000}
                        weekly: {description: The number of weeks for which the newest backup is kept., type: integer, minimum: 0, maximum: 10000}
                        monthly: {description: The number of months for which the newest backup is kept., type: integer, minimum: 0, maximum: 10000}
                        yearly: {description: The number of years for which the newest backup is kept., type: integer, minimum: 0, maximum: 10000}
                    uploadBytesPerSecond:
                      description: The highest rate of a copy. The default is that of the first repository.
                      x-kubernetes-int-or-string: true
                      pattern: '^[0-9]{1,18}(\.[0-9]{1,9})?([KMGT]i|[kMGT])?$'
                    verifyBytesPerDay:
                      description: How much of this repository is read back on an average day. The default is that of the first repository.
                      x-kubernetes-int-or-string: true
                      pattern: '^[0-9]{1,18}(\.[0-9]{1,9})?([KMGT]i|[kMGT])?$'
                    appendOnly:
                      description: If true, nothing is ever removed from this repository. If it is not set, that is detected.
                      type: boolean
            status:
              description: >-
                The conditions Ready, BackedUp, Maintained, Applied and Copied, the state, last backup and last verification of
                the cluster state and of each PVC, and the PVCs that are not covered. The field copy has the same for
                the second repository. Only the server writes the status.
              type: object
              x-kubernetes-map-type: atomic
              x-kubernetes-preserve-unknown-fields: true
