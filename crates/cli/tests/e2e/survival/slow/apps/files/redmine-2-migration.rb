class AddVotesToIssues < ActiveRecord::Migration[7.2]
  def change
    add_column :issues, :votes, :integer, null: false, default: 7
  end
end
