apiVersion: v2
name: conclave
description: A replicated secrets cluster that speaks Vault's API, and that forms and unseals itself
type: application
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.27.0-0"
keywords: [secrets, vault]
