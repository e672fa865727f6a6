// Package lab holds the topology of the drills, as files for `tidegate lab`, containerlab and compose.
package lab

import "embed"

// Files are the topology of the drills and what lies beside it, so that the program can run its lab wherever it is.
//
//go:embed tidegate.clab.yml nodes inventory
var Files embed.FS

// TopologyFile is the name of the topology in Files.
const TopologyFile = "tidegate.clab.yml"
