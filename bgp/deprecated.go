package bgp

import "github.com/tidegate/tidegate/internal/lib/atomicfile"

// ReplaceFile replaces a file atomically, and syncs it.
//
// Deprecated: It is not part of BGP, and stays only for existing programs.
func ReplaceFile(path string, data []byte) error { return atomicfile.Write(path, data) }
