package output

import (
	"google.golang.org/protobuf/proto"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Done prints the response to a write request. The response must describe the result in a sentence,
// which its GetText method returns.
func (p *Printer) Done(r interface {
	proto.Message
	GetText() string
	GetWrite() *pb.WriteInfo
},
) error {
	if done, err := p.printIfStructured(r); done {
		return err
	}
	p.printWriteResult(r)
	return nil
}
