# The ways to admit Redis clients. The nodes in compose.yaml extend the one that the variable ACCESS names.
services:
  # Clients send the password that the variable PASSWORD holds.
  password:
    environment: { RINGDOVE_REQUIRE_PASS_FILE: /run/secrets/password }
    secrets: [password]
  # Clients log in as users. The variable USERS holds the text of an ACL file, which must turn the user "default" off or give
  # it a password.
  users:
    environment: { RINGDOVE_ACL_FILE: /run/secrets/users }
    secrets: [users]
  # Anyone who reaches a node can read and write all keys.
  unprotected:
    environment: { RINGDOVE_PROTECTED_MODE: "no" }
