// Has the agent parse a job file, and submits the result, as nomad-pack does. Usage: submit plain|canonical FILE
package main

import (
	"fmt"
	"log"
	"os"

	"github.com/hashicorp/nomad/api"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	text, err := os.ReadFile(os.Args[2])
	check(err)
	client, err := api.NewClient(api.DefaultConfig())
	check(err)
	job, err := client.Jobs().ParseHCL(string(text), os.Args[1] == "canonical")
	check(err)
	response, _, err := client.Jobs().Register(job, nil)
	check(err)
	fmt.Println(response.Warnings)
}
