package node

import (
	"sync"

	"github.com/tidegate/tidegate/cmd/tidegate/defaults"
	"github.com/tidegate/tidegate/internal/config/manifest"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// defaultPolicies returns a function that parses the default policies at its first call.
func defaultPolicies() func() []*pb.Document {
	return sync.OnceValue(func() []*pb.Document {
		docs, _ := manifest.Parse("policies.yaml", []byte(defaults.Policies)) // The file is embedded, and tested.
		return manifest.Protos(docs)
	})
}
