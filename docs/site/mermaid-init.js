// Replaces the script of the same name in mdbook-mermaid, which looks for theme buttons that mdBook 0.5 has renamed.
mermaid.initialize({ startOnLoad: true });
