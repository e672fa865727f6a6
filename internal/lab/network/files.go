// Package network holds the network topology of the drills, as files for `tidegate lab`, containerlab
// and compose. Package drill reads the embedded copy.
package network

import "embed"

// Files holds the topology, the node configurations and the inventory of the drills. They are
// embedded so that `tidegate lab` works without the source tree.
//
//go:embed tidegate.clab.yml nodes inventory
var Files embed.FS

// TopologyFile is the name of the topology file in Files.
const TopologyFile = "tidegate.clab.yml"
