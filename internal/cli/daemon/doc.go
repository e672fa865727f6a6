// Package daemon implements the commands that run a node, its speaker and a flow collector.
package daemon
