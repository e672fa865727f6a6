package integration_test

import (
	"context"
	"errors"
)

// startNode starts a node on the edge machine, with the default policies and their example
// customer. The node has no BGP peer, so tests check its decisions and not its announcements.
func (s *trafficLab) startNode() *single {
	s.t.Helper()
	n := &single{t: s.t, lab: s.edge, api: "127.0.0.1:7400", http: "127.0.0.1:7480", source: "127.0.0.1"}
	n.file = writeFile(s.t, s.edge, "n1.yaml", n.config("n1"))
	p, err := s.edge.Start("n1", binary, "serve", "--config", n.file)
	if err != nil {
		s.t.Fatal(err)
	}
	admin := n.as("admin")
	eventually(s.t, "the node responds", func(context.Context) error {
		if r := admin.run("policy", "list"); r.Code != 0 {
			return errors.Join(errors.New(r.Stderr), p.Check())
		}
		return nil
	})
	for _, flag := range []string{"--example=true", "--example=false"} {
		admin.mustRun("apply", "-f", writeFile(s.t, s.edge, "documents.yaml", admin.mustRun("policy", "defaults", flag)))
	}
	return n
}
