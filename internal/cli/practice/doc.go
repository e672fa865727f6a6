// Package practice implements the demo, the drills and the commands of the lab.
package practice
