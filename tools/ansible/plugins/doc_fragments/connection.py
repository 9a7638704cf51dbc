"""Documentation of the options that all plugins have."""


class ModuleDocFragment:
    DOCUMENTATION = """
options:
  context:
    description: Context from C(acpctl login). The default is E(ACP_CONTEXT); without O(url), the current one.
    type: str
  url:
    description: Address of a node, like V(https://n1:9943), in place of a context. The default is E(ACP_URL).
    type: str
  key:
    description: API key. The default is E(ACP_KEY), or the credentials of the context.
    type: str
  key_file:
    description: File with the API key. The default is E(ACP_KEY_FILE).
    type: path
  fingerprint:
    description: SHA-256 of the node's certificate, as C(acpctl web) prints it. The default is E(ACP_FINGERPRINT).
    type: str
  ca_file:
    description: File with the authorities that may sign the node's certificate. The default is E(ACP_CA_FILE).
    type: path
"""
