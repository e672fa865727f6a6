// Package admin implements the commands that create and administer a cluster: init, check, members,
// backups, certificates, tokens and the audit log.
package admin
