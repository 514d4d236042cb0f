class WidenKeys < ActiveRecord::Migration[6.1]
  def change
    change_column :orders, :id, :bigint
    change_column :lines, :order_id, :bigint
  end
end
