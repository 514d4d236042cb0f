class CheckTotals < ActiveRecord::Migration[6.1]
  def change
    add_check_constraint :orders, "total >= 0", name: "no_refunds"
  end
end
